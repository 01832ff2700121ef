import { type Node, type Page, query } from "../api";
import { count, link, mib } from "../format";
import { useLive } from "../live";
import { Await, Badge, Bar, Facts, Table, Title, usePager } from "../parts";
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
  const cpus = new Map(loads?.map((it) => [it.node, it.cpus]));
  const space = (name: string, total: number | null, free: number | null) => (
    <Bar name={name} used={total! - free!} total={total} text={mib} />
  );
  return {
    State: (it: Node) => <State node={it} />,
    Group: (it: Node) => it.group,
    Instances: (it: Node) => (
      <a href={link("instances") + query({ node: it.name })}>{count(it.pinst_cnt, "instance")}</a>
    ),
    Memory: (it: Node) => space("Memory", it.mtotal, it.mfree),
    Disk: (it: Node) => space("Disk", it.dtotal, it.dfree),
    CPUs: (it: Node) => (
      <Bar
        name="CPUs"
        used={cpus.get(it.name)}
        total={it.ctotal}
        text={(n) => `${+n.toFixed(1)}`}
      />
    ),
  };
}

export function Nodes({ group }: { group?: string }) {
  const filter = group && JSON.stringify(["==", "group", group]);
  const { after, buttons } = usePager(group ?? "");
  const page = useLive<Page<Node>>(`nodes${query({ filter, after })}`, ["node", "instance"]);
  const name = (it: Node) => <a href={link("nodes", it.name)}>{it.name}</a>;
  const columns = { Node: name, ...useColumns() };
  return (
    <Await it={page}>
      {({ items, next }) => (
        <>
          <Table name="Nodes" rows={items} id={(it) => it.name} columns={columns} />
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
      <Await it={useLive<Node>(path, ["node", "instance"])}>
        {(node) => (
          <>
            <Facts of={facts(node)} />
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
  const isFit = (it: Node) => it.vm_capable && !it.offline && !it.drained && it.name !== except;
  return (
    <>
      <option value="">Let Gantry choose</option>
      {nodes?.filter(isFit).map(({ name, mfree }) => (
        <option value={name}>
          {name}
          {mfree != null && ` (${mib(mfree)} free)`}
        </option>
      ))}
    </>
  );
}
