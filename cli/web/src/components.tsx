// Components that several pages share.
import { type ComponentChildren as Children, createContext } from "preact";
import { useContext, useEffect, useRef, useState } from "preact/hooks";
import { type Level, type Session, allows } from "./api";
import type { Loaded } from "./live";

export const SessionContext = createContext<Session>(null!);

/** Only used to hide controls; the gateway enforces the permissions. */
export const usePermission = (scope: "cluster" | "instances", level: Level) =>
  allows(useContext(SessionContext)[scope], level);

/** Takes the focus, so that a screen reader announces the new page. */
export function Title({ text, children }: { text: string; children?: Children }) {
  const heading = useRef<HTMLHeadingElement>(null);
  useEffect(() => {
    // Orca does not announce the new focus if the previously focused link is gone.
    const isLost = document.activeElement === document.body;
    document.getElementById("announcement")!.textContent = isLost ? `Page: ${text}` : "";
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

export function Await<T>({
  loaded,
  children,
}: {
  loaded: Loaded<T>;
  children: (value: T) => Children;
}) {
  const stale = loaded.value ? " What follows may be out of date." : "";
  return (
    <>
      <Problem text={loaded.error && loaded.error + stale} />
      {loaded.value ? children(loaded.value) : !loaded.error && <p class="quiet">Loading…</p>}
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

export function Bar(props: {
  name: string;
  used?: number | null;
  total: number | null;
  text: (n: number) => string;
}) {
  if (props.used == null || !props.total)
    return <span class="quiet">{props.total === 0 ? "none" : "unknown"}</span>;
  const share = Math.min(props.used / props.total, 1);
  const text = `${props.text(props.used)} of ${props.text(props.total)}`;
  return (
    <div
      class="bar"
      role="meter"
      aria-label={props.name}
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
export function Table<T>(props: {
  name: string;
  rows: T[];
  id: (row: T) => string | number;
  columns: Record<string, (row: T) => Children>;
}) {
  const [first, ...others] = Object.entries(props.columns);
  return (
    <table aria-label={props.name}>
      <thead>
        <tr>
          {[first, ...others].map(([name]) => (
            <th scope="col">{name}</th>
          ))}
        </tr>
      </thead>
      <tbody>
        {props.rows.map((row) => (
          <tr key={props.id(row)}>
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

export const Facts = ({ facts }: { facts: Record<string, Children> }) => (
  <dl class="card facts">
    {Object.entries(facts).map(([name, value]) => (
      <div>
        <dt>{name}</dt>
        <dd>{value || "none"}</dd>
      </div>
    ))}
  </dl>
);

/** Tracks the current page of a list, and returns to the first page when `list` changes. */
export function usePager(list: string) {
  const [state, setState] = useState({ list, cursors: [] as string[] });
  const cursors = state.list === list ? state.cursors : [];
  const setCursors = (cursors: string[]) => setState({ list, cursors });
  const buttons = (next: string | null) =>
    (next || cursors.length > 0) && (
      <nav class="row" aria-label="Pages">
        <button aria-disabled={!cursors.length} onClick={() => setCursors(cursors.slice(0, -1))}>
          Previous
        </button>
        <span role="status">Page {cursors.length + 1}</span>
        <button aria-disabled={!next} onClick={() => next && setCursors([...cursors, next])}>
          Next
        </button>
      </nav>
    );
  return { after: cursors.at(-1), buttons };
}
