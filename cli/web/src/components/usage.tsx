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
  { name: "CPUs in use", lines: { CPUs: "cpus" }, text: decimal, isBinary: false },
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
const SECONDS = { hour: 3600, day: 86_400 };

export function Usage({ kind, name }: { kind: "instance" | "node"; name: string }) {
  const [period, setPeriod] = useState<keyof typeof SECONDS>("hour");
  const path = kind === "node" ? { node_name: name } : { instance_name: name };
  const usage = useApi(`get_${kind}_usage`, { path, query: { period } });
  const controls = (["hour", "day"] as const).map((choice) => (
    <button key={choice} aria-pressed={period === choice} onClick={() => setPeriod(choice)}>
      Last {choice}
    </button>
  ));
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

  const summary = lines.map(
    ({ name, values }) =>
      `${name}: last ${chart.text(values.at(-1)!)}, peak ${chart.text(Math.max(...values))}`,
  );
  return (
    <figure className="card">
      <figcaption>
        <b>{chart.name}</b> <small>{summary.join(" · ")}</small>
      </figcaption>
      <div ref={container} className="graph" aria-hidden="true" />
    </figure>
  );
}
