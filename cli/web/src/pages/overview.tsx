import { useState } from "preact/hooks";
import { type Cluster, type JobItem, type Page, query } from "../api";
import { count, dateTime, link } from "../format";
import { useLive } from "../live";
import { Await, Badge, Command, InstanceState, Title } from "../components";
import { JobTable } from "./jobs";
import { Nodes } from "./nodes";

type Finding = Record<"code" | "severity" | "type" | "object" | "text" | "fix", string> &
  Record<"since" | "cause", string | null>;

/** A failed node causes one finding for each of its instances. */
const INITIAL_FINDINGS = 8;

/** A remedy is a command, or a text with commands in backticks. */
function Remedy({ fix }: { fix: string }) {
  if (/^(gantry|gnt-)[^`]*$/.test(fix)) return <Command text={fix} />;
  return <>{fix.split("`").map((part, index) => (index % 2 ? <Command text={part} /> : part))}</>;
}

function Health({ findings }: { findings: Finding[] }) {
  const [limit, setLimit] = useState(INITIAL_FINDINGS);
  const nErrors = findings.filter((finding) => finding.severity === "error").length;
  const summary = `${count(nErrors, "error")}, ${count(findings.length - nErrors, "warning")}`;
  const tone = nErrors ? "bad" : findings.length ? "warn" : "good";
  return (
    <div class="card">
      <p role="status">
        <Badge tone={tone}>{findings.length ? summary : "No problems"}</Badge>
      </p>
      <ul class="findings">
        {findings.slice(0, limit).map((finding) => (
          <li
            key={finding.code + finding.object + finding.text}
            class={finding.severity === "error" ? "bad" : "warn"}
          >
            <p>
              {finding.type === "node" || finding.type === "instance" ? (
                <a href={link(`${finding.type}s`, finding.object)}>{finding.object}</a>
              ) : (
                <b>{finding.object || finding.type}</b>
              )}
              : {finding.text}
            </p>
            <p>
              Fix: <Remedy fix={finding.fix} />
            </p>
            <p class="quiet">
              {finding.severity} {finding.code}
              {finding.since && `, since ${dateTime(finding.since)}`}
              {finding.cause && `, after ${finding.cause}`}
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
      <Await loaded={cluster}>
        {(info) => (
          <>
            <p class="quiet">
              Cluster {info.name}, master {info.master}, Gantry {info.version}
            </p>
            {info.is_queue_drained && (
              <p class="notice">
                The queue takes no new jobs. Fix: <Command text="gantry cluster queue undrain" />
              </p>
            )}
            <div class="row">
              {Object.entries(info.instances).map(([status, n]) => (
                <a class="card tile" href={link("instances") + query({ status })}>
                  <b>{count(n, "instance")}</b> <InstanceState status={status} />
                </a>
              ))}
            </div>
          </>
        )}
      </Await>
      <h2>Health</h2>
      <Await loaded={health}>{({ findings }) => <Health findings={findings} />}</Await>
      <h2>Nodes</h2>
      <Nodes />
      <h2>Latest jobs</h2>
      <Await loaded={jobs}>{({ items }) => <JobTable items={items} />}</Await>
    </>
  );
}
