import { type Node, type Page, query } from "../api";
import { count, link, mib } from "../format";
import { useLive } from "../live";
import { Await, Badge, Bar, Facts, Table, Title, usePager } from "../components";
import { Usage } from "../usage";

type Loads = { items: { node: string; cpus: number | null }[] };

function State({ node }: { node: Node }) {
  if (node.offline) return <Badge tone="plain">offline</Badge>;
  if (node.vm_capable && node.mtotal == null) return <Badge tone="bad">does not answer</Badge>;
  if (node.drained) return <Badge tone="warn">drained</Badge>;
  return <Badge tone="good">{node.master ? "master" : "online"}</Badge>;
}

function useColumns() {
  const loads = useLive<Loads>("usage", []).value?.items;
  const cpus = new Map(loads?.map((load) => [load.node, load.cpus]));
  const space = (name: string, total: number | null, free: number | null) => (
    <Bar name={name} used={total! - free!} total={total} text={mib} />
  );
  return {
    State: (node: Node) => <State node={node} />,
    Group: (node: Node) => node.group,
    Instances: (node: Node) => (
      <a href={link("instances") + query({ node: node.name })}>
        {count(node.pinst_cnt, "instance")}
      </a>
    ),
    Memory: (node: Node) => space("Memory", node.mtotal, node.mfree),
    Disk: (node: Node) => space("Disk", node.dtotal, node.dfree),
    CPUs: (node: Node) => (
      <Bar
        name="CPUs"
        used={cpus.get(node.name)}
        total={node.ctotal}
        text={(n) => `${+n.toFixed(1)}`}
      />
    ),
  };
}

export function Nodes({ group }: { group?: string }) {
  const filter = group && JSON.stringify(["==", "group", group]);
  const { after, buttons } = usePager(group ?? "");
  const page = useLive<Page<Node>>(`nodes${query({ filter, after })}`, ["node", "instance"]);
  const name = (node: Node) => <a href={link("nodes", node.name)}>{node.name}</a>;
  const columns = { Node: name, ...useColumns() };
  return (
    <Await loaded={page}>
      {({ items, next }) => (
        <>
          <Table name="Nodes" rows={items} id={(node) => node.name} columns={columns} />
          {buttons(next)}
        </>
      )}
    </Await>
  );
}

export function NodePage({ name }: { name: string }) {
  const path = `nodes/${encodeURIComponent(name)}`;
  const columns = Object.entries(useColumns());
  const facts = (node: Node) => ({
    ...Object.fromEntries(columns.map(([name, cell]) => [name, cell(node)])),
    Address: node.address,
    "Secondary for": count(node.sinst_cnt, "instance"),
  });
  return (
    <>
      <Title text={name} />
      <Await loaded={useLive<Node>(path, ["node", "instance"])}>
        {(node) => (
          <>
            <Facts facts={facts(node)} />
            <Usage path={path} />
          </>
        )}
      </Await>
    </>
  );
}

/** The choices of a `select`: the nodes that can take an instance. */
export function NodeOptions({ except }: { except?: string }) {
  const fields = "name,mfree,offline,drained,vm_capable";
  const nodes = useLive<Page<Node>>(`nodes${query({ fields, limit: 1000 })}`, null).value?.items;
  const isUsable = (node: Node) =>
    node.vm_capable && !node.offline && !node.drained && node.name !== except;
  return (
    <>
      <option value="">Let Gantry choose</option>
      {nodes?.filter(isUsable).map(({ name, mfree }) => (
        <option value={name}>
          {name}
          {mfree != null && ` (${mib(mfree)} free)`}
        </option>
      ))}
    </>
  );
}
