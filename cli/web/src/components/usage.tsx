import { useEffect, useRef, useState } from "react";
import { useApi } from "../api/queries";
import type { UsagePoint } from "../api/types";
import { bytes, decimal } from "../format";
import { Empty, Section } from "./layout";
import { Await, useModule } from "./loading";

type Chart = {
  name: string;
  lines: Record<string, Exclude<keyof UsagePoint, "time">>;
  text: (value: number) => string;
  isBinary: boolean;
};

const rate = (value: number) => `${bytes(value)}/s`;
const CHARTS: Chart[] = [
  { name: "CPUs in use", lines: { Busy: "cpus" }, text: decimal, isBinary: false },
  { name: "Memory", lines: { Used: "memory_bytes" }, text: bytes, isBinary: true },
  {
    name: "Disk",
    lines: { Read: "read_bytes_per_s", Written: "written_bytes_per_s" },
    text: rate,
    isBinary: true,
  },
  {
    name: "Network",
    lines: { Received: "received_bytes_per_s", Sent: "sent_bytes_per_s" },
    text: rate,
    isBinary: true,
  },
];
const SECONDS = { hour: 3600, day: 86_400, month: 31 * 86_400 };

/** The graphs of the whole cluster ask every node, so they are refreshed less often. */
const CLUSTER_REFRESH_MS = 60_000;

export function Usage({ kind, name }: { kind: "instance" | "node" | "cluster"; name?: string }) {
  const [period, setPeriod] = useState<keyof typeof SECONDS>("hour");
  const path = name ? { [`${kind}_name`]: name } : undefined;
  const usage = useApi(
    `get_${kind}_usage`,
    { path: path as never, query: { period } },
    {
      refreshMs: kind === "cluster" ? CLUSTER_REFRESH_MS : undefined,
    },
  );
  const controls = (
    <div className="segments" role="group" aria-label="Period">
      {(["hour", "day", "month"] as const).map((choice) => (
        <button key={choice} aria-pressed={period === choice} onClick={() => setPeriod(choice)}>
          Last {choice}
        </button>
      ))}
    </div>
  );
  return (
    <Section title="Usage" controls={controls}>
      <Await loaded={usage}>
        {({ points }) =>
          points.length ? (
            <div className="graphs">
              {CHARTS.map((chart) => (
                <Graph key={chart.name} chart={chart} points={points} seconds={SECONDS[period]} />
              ))}
            </div>
          ) : (
            <Empty>Nothing has been measured in the last {period}.</Empty>
          )
        }
      </Await>
    </Section>
  );
}

function Graph({
  chart,
  points,
  seconds,
}: {
  chart: Chart;
  points: UsagePoint[];
  seconds: number;
}) {
  const container = useRef<HTMLDivElement>(null);
  const draw = useModule("graphs", () => import("../lazy/graphs")).data?.draw;
  const times = points.map((point) => Date.parse(point.time) / 1000);
  const lines = Object.entries(chart.lines).map(([name, key]) => ({
    name,
    values: points.map((point) => point[key]),
  }));

  useEffect(
    () => draw?.(container.current!, { ...chart, times, lines, seconds }),
    [draw, points, seconds],
  );

  return (
    <figure className="card">
      <figcaption>
        <b>{chart.name}</b>
        {lines.map(({ name, values }, index) => (
          <small key={name} className={`series-${index}`}>
            {name} {chart.text(values.at(-1)!)}, peak {chart.text(Math.max(...values))}
          </small>
        ))}
      </figcaption>
      <div ref={container} className="graph" aria-hidden="true" />
    </figure>
  );
}
