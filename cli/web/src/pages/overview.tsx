import { useApi } from "../api/queries";
import type { Cluster } from "../api/types";
import { Copyable } from "../components/copy";
import { Section, Title } from "../components/layout";
import { Await } from "../components/loading";
import { InstanceState } from "../components/status";
import { count, link, queryString } from "../format";
import { Findings } from "./findings";
import { JobTable } from "./jobs/table";
import { NodeTable } from "./nodes/table";

export function Overview() {
  const cluster = useApi("get_cluster", {});
  const health = useApi("get_health", {});
  const jobs = useApi("list_jobs", { query: { limit: 5 } });
  return (
    <>
      <Title text="Overview" />
      <Await loaded={cluster}>{(cluster) => <Summary cluster={cluster} />}</Await>
      <Section title="Health">
        <Await loaded={health}>{({ findings }) => <Findings findings={findings} />}</Await>
      </Section>
      <Section title="Nodes">
        <NodeTable />
      </Section>
      <Section title="Latest jobs">
        <Await loaded={jobs}>{({ items }) => <JobTable jobs={items} />}</Await>
      </Section>
    </>
  );
}

const Summary = ({ cluster }: { cluster: Cluster }) => (
  <>
    <p className="quiet">
      Cluster {cluster.name}, master {cluster.master}, Gantry {cluster.version}
    </p>
    {cluster.is_queue_drained && (
      <p className="notice">
        The queue takes no new jobs. Fix: <Copyable text="gantry cluster queue undrain" />
      </p>
    )}
    <div className="row">
      {cluster.instances.map(({ status, count: n }) => (
        <a key={status} className="card tile" href={link("instances") + queryString({ status })}>
          <b>{count(n, "instance")}</b> <InstanceState status={status} />
        </a>
      ))}
    </div>
  </>
);
