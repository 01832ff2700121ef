// The graphs of a node or an instance.
import { useEffect, useRef, useState } from "preact/hooks";
import { bytes } from "./format";
import { useLive } from "./live";
import { Await } from "./components";

type Point = { time: string } & Record<string, number>;
type Chart = {
  name: string;
  lines: Record<string, string>;
  text: (value: number) => string;
  isBinary: boolean;
};

const rate = (value: number) => `${bytes(value)}/s`;
const CHARTS: Chart[] = [
  {
    name: "CPUs in use",
    lines: { CPUs: "cpus" },
    text: (value) => value.toFixed(2),
    isBinary: false,
  },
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

function Graph({ chart, points, seconds }: { chart: Chart; points: Point[]; seconds: number }) {
  const container = useRef<HTMLDivElement>(null);
  const times = points.map((point) => Date.parse(point.time) / 1000);
  const lines = Object.entries(chart.lines).map(([name, key]) => ({
    name,
    values: points.map((point) => point[key]),
  }));
  useEffect(() => {
    const drawn = import("./lazy/graphs").then(({ draw }) =>
      container.current
        ? draw(container.current, {
            times,
            lines,
            seconds,
            text: chart.text,
            isBinary: chart.isBinary,
          })
        : () => {},
    );
    return () => void drawn.then((remove) => remove());
  }, [points, seconds]);
  const summary = lines.map(
    ({ name, values }) =>
      `${name}: last ${chart.text(values.at(-1)!)}, peak ${chart.text(Math.max(...values))}`,
  );
  return (
    <figure class="card">
      <figcaption>
        <b>{chart.name}</b> <span class="quiet">{summary.join(" · ")}</span>
      </figcaption>
      <div ref={container} class="graph" aria-hidden="true" />
    </figure>
  );
}

export function Usage({ path }: { path: string }) {
  const [period, setPeriod] = useState<"hour" | "day">("hour");
  const usage = useLive<{ points: Point[] }>(`${path}/usage?period=${period}`, []);
  return (
    <section>
      <div class="title">
        <h2>Usage</h2>
        {(["hour", "day"] as const).map((choice) => (
          <button aria-pressed={period === choice} onClick={() => setPeriod(choice)}>
            Last {choice}
          </button>
        ))}
      </div>
      <Await loaded={usage}>
        {({ points }) =>
          points.length ? (
            <div class="graphs">
              {CHARTS.map((chart) => (
                <Graph chart={chart} points={points} seconds={SECONDS[period]} />
              ))}
            </div>
          ) : (
            <p class="card quiet">Nothing has been measured in the last {period}.</p>
          )
        }
      </Await>
    </section>
  );
}
