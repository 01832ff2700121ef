import { useQueries } from "@tanstack/react-query";
import { Archive, Cpu, type LucideIcon, MemoryStick, Monitor, Server } from "lucide-react";
import type { ReactNode } from "react";
import { call } from "../api/client";
import { useApi } from "../api/queries";
import type { Cluster, Node } from "../api/types";
import { Copyable } from "../components/copy";
import { Section, Title } from "../components/layout";
import { Await } from "../components/loading";
import { Badge, INSTANCE_STATES, Meter } from "../components/status";
import { Usage } from "../components/usage";
import { dateTime, decimal, link, mib, queryString } from "../format";
import { Findings } from "./findings";
import { JobTable } from "./jobs/table";
import { NodeTable, nodeState, usedMemory } from "./nodes/table";

export function Overview() {
  const cluster = useApi("get_cluster", {});
  const health = useApi("get_health", {});
  const jobs = useApi("list_jobs", { query: { limit: 5 } });
  const about = cluster.data && (
    <span className="quiet">
      Master {cluster.data.master}, Gantry {cluster.data.version}
    </span>
  );
  return (
    <>
      <Title text="Overview">{about}</Title>
      <Await loaded={cluster}>{(cluster) => <Totals cluster={cluster} />}</Await>
      <Section title="Health">
        <Await loaded={health}>{({ findings }) => <Findings findings={findings} />}</Await>
      </Section>
      <Usage kind="cluster" />
      <Section title="Nodes">
        <NodeTable />
      </Section>
      <Section title="Latest jobs">
        <Await loaded={jobs}>{({ items }) => <JobTable jobs={items} />}</Await>
      </Section>
    </>
  );
}

const sum = (amounts: (number | null | undefined)[]) =>
  amounts.reduce<number>((total, amount) => total + (amount ?? 0), 0);

function Totals({ cluster }: { cluster: Cluster }) {
  const nodes = useApi("list_nodes", {}).data?.items;
  const nInstances = sum(cluster.instances.map(({ count }) => count));
  return (
    <>
      {cluster.is_queue_drained && (
        <p className="notice">
          The queue takes no new jobs. Fix: <Copyable text="gantry cluster queue undrain" />
        </p>
      )}
      <div className="tiles">
        <Tile Icon={Monitor} title="Instances" figure={nInstances.toLocaleString("en")}>
          {cluster.instances.map(({ status, count }) => (
            <a key={status} href={link("instances") + queryString({ status })}>
              <Badge tone={INSTANCE_STATES[status][1]}>
                {count.toLocaleString("en")}{" "}
                {status === "node_down" ? "on a node that is down" : INSTANCE_STATES[status][0]}
              </Badge>
            </a>
          ))}
        </Tile>
        {nodes && <NodeTiles nodes={nodes} />}
        <BackupTile nInstances={nInstances} />
      </div>
    </>
  );
}

const Tile = (props: {
  Icon: LucideIcon;
  title: string;
  figure: ReactNode;
  children: ReactNode;
}) => (
  <section className="card tile" aria-label={`Total: ${props.title}`}>
    <span className="quiet">
      <props.Icon /> {props.title}
    </span>
    <b>{props.figure}</b>
    <div className="row">{props.children}</div>
  </section>
);

function NodeTiles({ nodes }: { nodes: Node[] }) {
  const states = nodes
    .map(nodeState)
    .map(([text, tone]) => [tone === "good" ? "online" : text, tone] as const);
  const hosts = nodes.filter((node) => node.runs_instances && node.is_connected);
  const loads = [
    {
      Icon: Cpu,
      title: "CPUs",
      format: decimal,
      used: sum(hosts.map((node) => node.used_cpus)),
      total: sum(hosts.map((node) => node.cpus)),
    },
    {
      Icon: MemoryStick,
      title: "Memory",
      format: mib,
      used: sum(hosts.map(usedMemory)),
      total: sum(hosts.map((node) => node.memory_mib)),
    },
  ];
  return (
    <>
      <Tile Icon={Server} title="Nodes" figure={nodes.length}>
        {[...new Map(states)].map(([text, tone]) => (
          <Badge key={text} tone={tone}>
            {states.filter(([other]) => other === text).length} {text}
          </Badge>
        ))}
      </Tile>
      {loads.map(({ Icon, title, ...load }) => (
        <Tile
          key={title}
          Icon={Icon}
          title={title}
          figure={`${Math.round((100 * load.used) / (load.total || 1))} %`}
        >
          <Meter name={`${title} of the cluster`} {...load} />
        </Tile>
      ))}
    </>
  );
}

/** The results have a row for each instance, so events do not reload them. */
const BACKUP_REFRESH_MS = 60_000;

function BackupTile({ nInstances }: { nInstances: number }) {
  const repositories = useApi("list_repositories", {}).data?.items;
  const answers = useQueries({
    queries: (repositories ?? []).map(({ name }) => ({
      queryKey: ["backup results", name],
      queryFn: () => call("list_backup_results", { path: { repository_name: name } }),
      refetchInterval: BACKUP_REFRESH_MS,
    })),
  });
  if (!repositories || answers.some((answer) => answer.isPending)) return null;
  if (answers.some((answer) => answer.error)) {
    return (
      <Tile Icon={Archive} title="Backups" figure="unknown">
        <a href={link("backups")}>See the repositories</a>
      </Tile>
    );
  }
  if (!repositories.length) {
    return (
      <Tile Icon={Archive} title="Backups" figure="none">
        <a href={link("backups")}>Set them up</a>
      </Tile>
    );
  }

  const results = answers.flatMap((answer) => answer.data?.items ?? []);
  const countInstances = (rows: typeof results) => new Set(rows.map((row) => row.instance)).size;
  const nFailing = countInstances(results.filter((result) => result.failure));
  const nSaved = countInstances(results.filter((result) => result.last_success));
  const [nextRun] = repositories.flatMap(({ next_run }) => next_run ?? []).sort();
  return (
    <Tile Icon={Archive} title="Backups" figure={`${nSaved} of ${nInstances}`}>
      {nFailing > 0 && (
        <a href={link("backups")}>
          <Badge tone="bad">{nFailing} failing</Badge>
        </a>
      )}
      <small>{nextRun ? `Next: ${dateTime(nextRun)}` : "No schedule"}</small>
    </Tile>
  );
}
