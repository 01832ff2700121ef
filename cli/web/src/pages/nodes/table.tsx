import { useApi } from "../../api/queries";
import type { Node } from "../../api/types";
import { Await } from "../../components/loading";
import { Badge, Meter } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { count, decimal, link, mib, queryString } from "../../format";

const used = (total?: number | null, free?: number | null) =>
  total == null || free == null ? null : total - free;
const usedMemory = (node: Node) => used(node.memory_mib, node.free_memory_mib);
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

export const NodeTable = ({ group }: { group?: string }) => (
  <Await loaded={useApi("list_nodes", {})}>
    {({ items }) => (
      <Table
        name="Nodes"
        rows={items.filter((node) => !group || node.group === group)}
        rowId={(node) => node.name}
        columns={COLUMNS}
      />
    )}
  </Await>
);

export function NodeState({ node: { role, is_connected } }: { node: Node }) {
  if (role === "offline") return <Badge tone="plain">offline</Badge>;
  if (!is_connected) return <Badge tone="bad">does not answer</Badge>;
  if (role === "drained") return <Badge tone="warn">drained</Badge>;
  return <Badge tone="good">{role === "master" || role === "witness" ? role : "online"}</Badge>;
}
