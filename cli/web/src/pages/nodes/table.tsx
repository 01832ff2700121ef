import type { ReactNode } from "react";
import { useApi } from "../../api/queries";
import type { Node } from "../../api/types";
import { Await } from "../../components/loading";
import { Badge, Meter, type State } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { count, decimal, link, mib, queryString } from "../../format";

const used = (total?: number | null, free?: number | null) =>
  total == null || free == null ? null : total - free;
export const usedMemory = (node: Node) => used(node.memory_mib, node.free_memory_mib);
const usedDisk = (node: Node) => used(node.disk_mib, node.free_disk_mib);

export const LOAD_COLUMNS: Column<Node>[] = [
  {
    title: "Instances",
    phone: "untitled",
    descendingFirst: true,
    value: (node) => node.primary_instances,
    cell: (node) => (
      <a href={link("instances") + queryString({ node: node.name })}>
        {count(node.primary_instances, "instance")}
      </a>
    ),
  },
  {
    title: "CPU",
    descendingFirst: true,
    value: (node) => node.used_cpus,
    cell: (node) => <Meter name="CPU" used={node.used_cpus} total={node.cpus} format={decimal} />,
  },
  {
    title: "Memory",
    descendingFirst: true,
    value: usedMemory,
    cell: (node) => (
      <Meter name="Memory" used={usedMemory(node)} total={node.memory_mib} format={mib} />
    ),
  },
  {
    title: "Disk",
    descendingFirst: true,
    value: usedDisk,
    cell: (node) => <Meter name="Disk" used={usedDisk(node)} total={node.disk_mib} format={mib} />,
  },
];

const COLUMNS: Column<Node>[] = [
  {
    title: "Node",
    value: (node) => node.name,
    cell: ({ name }) => <a href={link("nodes", name)}>{name}</a>,
  },
  { title: "State", phone: "beside-name", cell: (node) => <NodeState node={node} /> },
  { title: "Group", phone: "hidden", value: (node) => node.group },
  ...LOAD_COLUMNS,
];

export const NodeTable = ({
  group,
  controls,
}: {
  group?: string;
  controls?: (node: Node) => ReactNode;
}) => (
  <Await loaded={useApi("list_nodes", {})}>
    {({ items }) => (
      <Table
        name="Nodes"
        rows={items.filter((node) => !group || node.group === group)}
        rowId={(node) => node.name}
        columns={COLUMNS}
        controls={controls}
      />
    )}
  </Await>
);

export function nodeState({ role, is_connected }: Node): State {
  if (role === "offline") return ["offline", "plain"];
  if (!is_connected) return ["does not answer", "bad"];
  if (role === "drained") return ["drained", "warn"];
  return [role === "master" || role === "witness" ? role : "online", "good"];
}

export function NodeState({ node }: { node: Node }) {
  const [text, tone] = nodeState(node);
  return <Badge tone={tone}>{text}</Badge>;
}
