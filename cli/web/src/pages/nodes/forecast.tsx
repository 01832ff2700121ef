import { useApi } from "../../api/queries";
import type { Forecast, StoppedInstance } from "../../api/types";
import { Advice } from "../../components/copy";
import { Empty, Facts, Section } from "../../components/layout";
import { Await } from "../../components/loading";
import { Badge } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { capitalize, commas, duration, link } from "../../format";

const COLUMNS: Column<StoppedInstance>[] = [
  {
    title: "Instance",
    value: (row) => row.name,
    cell: ({ name }) => <a href={link("instances", name)}>{name}</a>,
  },
  {
    title: "Restart",
    phone: "beside-name",
    cell: ({ after_ms }) =>
      after_ms == null ? (
        <Badge tone="warn">needs an operator</Badge>
      ) : (
        <Badge tone="good">after {duration(after_ms)}</Badge>
      ),
  },
  { title: "New node", value: (row) => row.new_node ?? "none" },
  { title: "Obstacle", phone: "untitled", cell: (row) => row.obstacle },
];

export function FailureForecast({ node }: { node: string }) {
  const forecast = useApi("forecast_failure", { path: { node_name: node } }, { enabled: false });
  const button = (
    <button
      aria-disabled={forecast.isFetching}
      onClick={() => forecast.refetch({ cancelRefetch: false })}
    >
      Simulate
    </button>
  );
  return (
    <Section title="What if this node fails?" controls={button}>
      {forecast.isFetching || forecast.isFetched ? (
        <Await loaded={forecast}>{(result) => <Result forecast={result} />}</Await>
      ) : (
        <Empty>
          A simulation shows which instances would stop, and where they could restart. It changes
          nothing.
        </Empty>
      )}
    </Section>
  );
}

const Result = ({ forecast }: { forecast: Forecast }) => (
  <>
    <Facts
      facts={{
        "Failing nodes": commas(forecast.failing_nodes),
        "Master afterwards": forecast.master ?? <Badge tone="bad">none: too few nodes</Badge>,
        "Time without a master": !!forecast.election_ms && duration(forecast.election_ms),
        "Instances that stop": forecast.stopped.length,
        "Left with one replica": commas(forecast.unprotected),
      }}
    />
    {adviceOf(forecast).map(([advice, obstacle]) => (
      <p key={advice} className="hint">
        {obstacle && `${capitalize(obstacle)}: `}
        <Advice text={advice} />
      </p>
    ))}
    {forecast.stopped.length > 0 && (
      <Table name="Instances that stop" rows={forecast.stopped} columns={COLUMNS} />
    )}
  </>
);

/** Most instances get the same advice. */
function adviceOf({ stopped }: Forecast) {
  return [
    ...new Map(stopped.flatMap(({ advice, obstacle }) => (advice ? [[advice, obstacle]] : []))),
  ];
}
