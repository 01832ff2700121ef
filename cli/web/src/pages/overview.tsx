import { useState } from "preact/hooks";
import { type Cluster, type JobItem, type Page, query } from "../api";
import { count, link, moment } from "../format";
import { useLive } from "../live";
import { Await, Badge, Command, InstanceState, Title } from "../parts";
import { JobTable } from "./jobs";
import { Nodes } from "./nodes";

type Finding = Record<"code" | "severity" | "type" | "object" | "text" | "fix", string> &
  Record<"since" | "cause", string | null>;

/** A failed node causes one finding for each of its instances. */
const FINDINGS_AT_FIRST = 8;

/** A remedy is a command, or a text with commands in backticks. */
function Remedy({ fix }: { fix: string }) {
  if (/^(gantry|gnt-)[^`]*$/.test(fix)) return <Command text={fix} />;
  return <>{fix.split("`").map((part, at) => (at % 2 ? <Command text={part} /> : part))}</>;
}

function Health({ findings }: { findings: Finding[] }) {
  const [limit, setLimit] = useState(FINDINGS_AT_FIRST);
  const nErrors = findings.filter((it) => it.severity === "error").length;
  const summary = `${count(nErrors, "error")}, ${count(findings.length - nErrors, "warning")}`;
  const tone = nErrors ? "bad" : findings.length ? "warn" : "good";
  return (
    <div class="card">
      <p role="status">
        <Badge tone={tone}>{findings.length ? summary : "No problems"}</Badge>
      </p>
      <ul class="findings">
        {findings.slice(0, limit).map((it) => (
          <li key={it.code + it.object + it.text} class={it.severity === "error" ? "bad" : "warn"}>
            <p>
              {it.type === "node" || it.type === "instance" ? (
                <a href={link(`${it.type}s`, it.object)}>{it.object}</a>
              ) : (
                <b>{it.object || it.type}</b>
              )}
              : {it.text}
            </p>
            <p>
              Fix: <Remedy fix={it.fix} />
            </p>
            <p class="quiet">
              {it.severity} {it.code}
              {it.since && `, since ${moment(it.since)}`}
              {it.cause && `, after ${it.cause}`}
            </p>
          </li>
        ))}
      </ul>
      {findings.length > limit && <button onClick={() => setLimit(limit + 100)}>Show more</button>}
    </div>
  );
}

export function Overview() {
  const cluster = useLive<Cluster>("cluster", ["cluster", "node", "instance", "job"]);
  const health = useLive<{ findings: Finding[] }>("health", ["cluster", "node", "instance", "job"]);
  const jobs = useLive<Page<JobItem>>("jobs?limit=5", ["job"]);
  return (
    <>
      <Title text="Overview" />
      <Await it={cluster}>
        {(it) => (
          <>
            <p class="quiet">
              Cluster {it.name}, master {it.master}, Gantry {it.version}
            </p>
            {it.is_queue_drained && (
              <p class="notice">
                The queue takes no new jobs. Fix: <Command text="gantry cluster queue undrain" />
              </p>
            )}
            <div class="row">
              {Object.entries(it.instances).map(([status, n]) => (
                <a class="card tile" href={link("instances") + query({ status })}>
                  <b>{count(n, "instance")}</b> <InstanceState status={status} />
                </a>
              ))}
            </div>
          </>
        )}
      </Await>
      <h2>Health</h2>
      <Await it={health}>{({ findings }) => <Health findings={findings} />}</Await>
      <h2>Nodes</h2>
      <Nodes />
      <h2>Latest jobs</h2>
      <Await it={jobs}>{({ items }) => <JobTable items={items} />}</Await>
    </>
  );
}
