// What several pages show.
import { type ComponentChildren as Children, createContext } from "preact";
import { useContext, useEffect, useRef, useState } from "preact/hooks";
import { type Level, type Session, allows } from "./api";
import type { Loaded } from "./live";

export const SessionContext = createContext<Session>(null!);

/** The gateway decides; this only leaves out what it would refuse. */
export const useMay = (where: "cluster" | "instances", level: Level) =>
  allows(useContext(SessionContext)[where], level);

/** Takes the focus, so that a screen reader announces the new page. */
export function Title({ text, children }: { text: string; children?: Children }) {
  const heading = useRef<HTMLHeadingElement>(null);
  useEffect(() => {
    // Orca is silent about the new focus if the link that had it is gone.
    const isLost = document.activeElement === document.body;
    document.getElementById("spoken")!.textContent = isLost ? `Page: ${text}` : "";
    heading.current?.focus();
  }, []);
  useEffect(() => void (document.title = `${text} · Gantry`), [text]);
  return (
    <div class="title">
      <h1 ref={heading} tabIndex={-1}>
        {text}
      </h1>
      {children}
    </div>
  );
}

export const Problem = ({ text }: { text?: string | null }) =>
  text ? (
    <p class="problem" role="alert">
      {text}
    </p>
  ) : null;

export function Await<T>({ it, children }: { it: Loaded<T>; children: (value: T) => Children }) {
  const stale = it.value ? " What follows may be out of date." : "";
  return (
    <>
      <Problem text={it.error && it.error + stale} />
      {it.value ? children(it.value) : !it.error && <p class="quiet">Loading…</p>}
    </>
  );
}

/** Ganeti's names of states, in plain words, with their colors. */
export const STATES: Record<string, [string, string]> = {
  running: ["running", "good"],
  ADMIN_down: ["stopped", "plain"],
  ADMIN_offline: ["offline", "plain"],
  USER_down: ["shut down from inside", "plain"],
  ERROR_down: ["down, should run", "bad"],
  ERROR_up: ["runs, should be stopped", "bad"],
  ERROR_wrongnode: ["on the wrong node", "bad"],
  ERROR_nodedown: ["node is down", "bad"],
  ERROR_nodeoffline: ["node is offline", "bad"],
};

export const Badge = ({ tone, children }: { tone: string; children: Children }) => (
  <span class={`badge ${tone}`}>{children}</span>
);

export function InstanceState({ status }: { status: string | null }) {
  const [text, tone] = STATES[status ?? ""] ?? [status ?? "unknown", "warn"];
  return <Badge tone={tone}>{text}</Badge>;
}

export function Bar(it: {
  name: string;
  used?: number | null;
  total: number | null;
  text: (n: number) => string;
}) {
  if (it.used == null || !it.total)
    return <span class="quiet">{it.total === 0 ? "none" : "unknown"}</span>;
  const share = Math.min(it.used / it.total, 1);
  const text = `${it.text(it.used)} of ${it.text(it.total)}`;
  return (
    <div
      class="bar"
      role="meter"
      aria-label={it.name}
      aria-valuenow={Math.round(share * 100)}
      aria-valuetext={text}
    >
      <div class={share > 0.9 ? "bad" : share > 0.75 ? "warn" : ""}>
        <div style={{ width: `${share * 100}%` }} />
      </div>
      {text}
    </div>
  );
}

export function Command({ text }: { text: string }) {
  const [isCopied, setCopied] = useState(false);
  const copy = () => navigator.clipboard.writeText(text).then(() => setCopied(true));
  return (
    <span class="command">
      <code>{text}</code>
      <button type="button" onClick={copy} aria-live="polite">
        {isCopied ? "Copied" : "Copy"}
      </button>
    </span>
  );
}

/** The first column names the row. On a phone, each row becomes a card. */
export function Table<T>(it: {
  name: string;
  rows: T[];
  id: (row: T) => string | number;
  columns: Record<string, (row: T) => Children>;
}) {
  const [first, ...others] = Object.entries(it.columns);
  return (
    <table aria-label={it.name}>
      <thead>
        <tr>
          {[first, ...others].map(([name]) => (
            <th scope="col">{name}</th>
          ))}
        </tr>
      </thead>
      <tbody>
        {it.rows.map((row) => (
          <tr key={it.id(row)}>
            <th scope="row">{first[1](row)}</th>
            {others.map(([name, cell]) => (
              <td data-name={name}>{cell(row)}</td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  );
}

export const Facts = ({ of }: { of: Record<string, Children> }) => (
  <dl class="card facts">
    {Object.entries(of).map(([name, value]) => (
      <div>
        <dt>{name}</dt>
        <dd>{value || "none"}</dd>
      </div>
    ))}
  </dl>
);

/** The page of a list, which starts again when `list` changes. */
export function usePager(list: string) {
  const [state, setState] = useState({ list, trail: [] as string[] });
  const trail = state.list === list ? state.trail : [];
  const go = (trail: string[]) => setState({ list, trail });
  const buttons = (next: string | null) =>
    (next || trail.length > 0) && (
      <nav class="row" aria-label="Pages">
        <button aria-disabled={!trail.length} onClick={() => go(trail.slice(0, -1))}>
          Previous
        </button>
        <span role="status">Page {trail.length + 1}</span>
        <button aria-disabled={!next} onClick={() => next && go([...trail, next])}>
          Next
        </button>
      </nav>
    );
  return { after: trail.at(-1), buttons };
}
