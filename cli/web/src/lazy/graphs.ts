import uPlot from "uplot";
import { dateTime } from "../format";

type Graph = {
  times: number[];
  lines: { name: string; values: number[] }[];
  seconds: number;
  text: (value: number) => string;
  /** Whether the values are bytes, whose round numbers are powers of two. */
  isBinary: boolean;
};

/** These can be told apart on both backgrounds, and with color blindness. See also `.series-0`. */
const COLORS = ["#3b82f6", "#d97706"];
const POWERS = Array.from({ length: 50 }, (_, power) => 2 ** power);
const AXIS = { stroke: "#7b8494", grid: { stroke: "#7b849430" }, ticks: { show: false } };

/** Draws a graph, and returns a function that removes it. */
export function draw(
  container: HTMLElement,
  { times, lines, seconds, text, isBinary }: Graph,
): () => void {
  const now = Math.max(Date.now() / 1000, ...times);
  // Times without a measurement are gaps in the line. A month has the fewest points, 186.
  const isGap = (index: number) =>
    index > 0 && times[index] - times[index - 1] > Math.max(seconds / 100, 100);
  const spread = <T>(values: T[], gap: (index: number) => T) =>
    values.flatMap((value, index) => (isGap(index) ? [gap(index), value] : [value]));
  const size = () => ({ width: container.clientWidth, height: 130 });
  const format: Intl.DateTimeFormatOptions =
    seconds > 86_400 ? { month: "short", day: "numeric" } : { timeStyle: "short" };
  const clock = (time: number) => new Date(time * 1000).toLocaleString(undefined, format);
  const options: uPlot.Options = {
    ...size(),
    cursor: { drag: { x: false }, y: false },
    scales: {
      x: { range: [now - seconds, now] },
      y: { range: (_, __, max) => [0, Math.max(max * 1.1, isBinary ? 1024 : 0.1)] },
    },
    axes: [
      { ...AXIS, size: 28, space: 80, values: (_, values) => values.map(clock) },
      {
        ...AXIS,
        size: 76,
        space: 28,
        ...(isBinary && { incrs: POWERS }),
        values: (_, values) => values.map(text),
      },
    ],
    series: [
      { value: (_, time) => (time == null ? "–" : dateTime(time * 1000)) },
      ...lines.map(({ name }, index): uPlot.Series => ({
        label: name,
        stroke: COLORS[index],
        fill: `${COLORS[index]}22`,
        width: 2,
        points: { show: times.length < 10 },
        value: (_, value) => (value == null ? "–" : text(value)),
      })),
    ],
  };
  const values = lines.map(({ values }) => spread<number | null>(values, () => null));
  const plot = new uPlot(
    options,
    [spread(times, (index) => times[index] - 1), ...values],
    container,
  );
  const observer = new ResizeObserver(() => plot.setSize(size()));
  observer.observe(container);
  return () => (observer.disconnect(), plot.destroy());
}
