import { useState } from "react";
import { type Loaded, useApi } from "../api/queries";
import type { HistoryEntry, Instance } from "../api/types";
import { Changes } from "../components/changes";
import { Empty, Section, Title } from "../components/layout";
import { Await } from "../components/loading";
import { commas, dateTime, link, userName } from "../format";
import { useClusterRight } from "../session";

const FEW = 30;
const MANY = 500;

export function ClusterHistory() {
  const [limit, setLimit] = useState(FEW);
  const history = useApi("get_history", { query: { limit } });
  return (
    <>
      <Title text="History" />
      <Timeline history={history} onMore={() => setLimit(MANY)} />
    </>
  );
}

export function InstanceHistory({ instance: { name } }: { instance: Instance }) {
  const [limit, setLimit] = useState(FEW);
  const history = useApi("get_instance_history", {
    path: { instance_name: name },
    query: { limit },
  });
  return (
    <Section title="History">
      <Timeline history={history} about={`instance ${name}`} onMore={() => setLimit(MANY)} />
    </Section>
  );
}

function Timeline(props: {
  history: Loaded<{ items: HistoryEntry[] }>;
  about?: string;
  onMore: () => void;
}) {
  const canReadAllJobs = useClusterRight("read");
  const item = (entry: HistoryEntry, index: number) => (
    <li key={index}>
      <time className="quiet" dateTime={entry.time}>
        {dateTime(entry.time)}
      </time>
      <div>
        <b>
          {entry.job && canReadAllJobs ? (
            <a href={link("jobs", entry.job)}>{entry.title}</a>
          ) : (
            entry.title
          )}
        </b>{" "}
        <span className="quiet">
          {commas([entry.user && `by ${userName(entry.user)}`, entry.reason])}
        </span>
        <Changes changes={entry.changes} about={props.about} />
      </div>
    </li>
  );
  return (
    <Await loaded={props.history}>
      {({ items }) => (
        <>
          {items.length ? (
            <ol className="card timeline">{mergeSteps(items).map(item)}</ol>
          ) : (
            <Empty>The cluster's log has no recent changes.</Empty>
          )}
          {items.length === FEW && (
            <button className="pager" onClick={props.onMore}>
              Show more
            </button>
          )}
        </>
      )}
    </Await>
  );
}

/** A job has an entry for each of its steps that changes the configuration. */
function mergeSteps(entries: HistoryEntry[]): HistoryEntry[] {
  const merged: HistoryEntry[] = [];
  for (const entry of entries) {
    const later = merged.at(-1);
    if (entry.job && later?.job === entry.job && later.title === entry.title) {
      later.changes = [...entry.changes, ...later.changes];
    } else {
      merged.push({ ...entry });
    }
  }
  return merged;
}
