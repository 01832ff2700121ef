import { action } from "../actions/action";
import { AdminButton } from "../actions/host";
import { useApi } from "../api/queries";
import type { WorkflowItem, WorkflowLogLine } from "../api/types";
import { Advice } from "../components/copy";
import { Facts, Section, Title } from "../components/layout";
import { Await, Problem } from "../components/loading";
import { WorkState } from "../components/status";
import { type Column, Table } from "../components/table";
import { capitalize, dateTime, link, words } from "../format";
import { rollingReboot } from "./nodes/actions";

/** Workflows have no events of their own. */
const POLLING = { refreshMs: 2_000 };

const COLUMNS: Column<WorkflowItem>[] = [
  {
    title: "Workflow",
    cell: ({ id, kind }) => (
      <a href={link("workflows", id)}>
        {capitalize(words(kind))} {id}
      </a>
    ),
  },
  { title: "State", phone: "beside-name", cell: (row) => <WorkState status={row.status} /> },
  { title: "Progress", phone: "untitled", cell: (row) => row.problem ?? row.progress },
  { title: "Started", cell: (row) => dateTime(row.started) },
  { title: "Ended", phone: "hidden", cell: (row) => dateTime(row.ended) },
];

const LOG_COLUMNS: Column<WorkflowLogLine>[] = [
  { title: "Event", cell: (line) => line.text },
  { title: "Time", phone: "untitled", cell: (line) => dateTime(line.time) },
  {
    title: "Jobs",
    phone: "untitled",
    cell: ({ jobs }) => (
      <span className="row">
        {jobs.map((id) => (
          <a key={id} href={link("jobs", id)}>
            Job {id}
          </a>
        ))}
      </span>
    ),
  },
];

export const Workflows = () => (
  <>
    <Title text="Workflows">
      <AdminButton action={rollingReboot([])} />
    </Title>
    <p className="quiet">
      A workflow, such as balancing or rebooting nodes, consists of many jobs. The master drives it.
    </p>
    <Await loaded={useApi("list_workflows", {}, POLLING)}>
      {({ items }) => <Table name="Workflows" rows={items} columns={COLUMNS} />}
    </Await>
  </>
);

export function WorkflowPage({ id }: { id: number }) {
  const loaded = useApi("get_workflow", { path: { workflow_id: id } }, POLLING);
  const status = loaded.data?.status;
  return (
    <>
      <Title
        text={`Workflow ${id}`}
        badge={<span role="status">{status && <WorkState status={status} />}</span>}
      >
        {status === "running" && <AdminButton action={control("pause", id)} />}
        {status === "paused" && <AdminButton action={control("resume", id)} isMain />}
        {(status === "running" || status === "paused") && (
          <AdminButton action={control("abort", id)} />
        )}
      </Title>
      <Await loaded={loaded}>
        {(workflow) => (
          <>
            <Problem text={workflow.problem} />
            {workflow.hints.map((hint) => (
              <p key={hint}>
                <Advice text={hint} />
              </p>
            ))}
            <Facts
              facts={{
                Kind: words(workflow.kind),
                Progress: workflow.progress,
                Started: dateTime(workflow.started),
                Ended: dateTime(workflow.ended),
              }}
            />
            <Section title="Latest events">
              <Table name="Events" rows={workflow.log.toReversed()} columns={LOG_COLUMNS} />
            </Section>
          </>
        )}
      </Await>
    </>
  );
}

const control = (verb: "pause" | "resume" | "abort", workflow_id: number) =>
  action(`${verb}_workflow`, {
    verb: capitalize(verb),
    title: `${capitalize(verb)} workflow ${workflow_id}`,
    path: { workflow_id },
    warning: verb === "abort" ? "An aborted workflow cannot be resumed." : undefined,
  });
