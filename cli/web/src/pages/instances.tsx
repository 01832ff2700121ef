import { useState } from "preact/hooks";
import { useAction } from "../action";
import { type Instance, type Page, query } from "../api";
import { count, link, mib } from "../format";
import { useLive } from "../live";
import { Await, InstanceState, STATES, Table, Title, useMay, usePager } from "../parts";
import { creation } from "./create";

const FIELDS = "name,status,pnode,be/maxmem,be/vcpus,disk_template,disk.sizes,nic.ips,tags";

const COLUMNS = {
  Name: (it: Instance) => <a href={link("instances", it.name)}>{it.name}</a>,
  State: (it: Instance) => <InstanceState status={it.status} />,
  Node: (it: Instance) => it.pnode,
  Size: (it: Instance) => `${count(it["be/vcpus"], "CPU")}, ${mib(it["be/maxmem"])}`,
  Disks: (it: Instance) => [it.disk_template, ...it["disk.sizes"].map(mib)].join(", "),
  Addresses: (it: Instance) => it["nic.ips"].filter(Boolean).join(", "),
  Tags: (it: Instance) => it.tags.join(", "),
};

/** The gateway searches and pages, so the size of the cluster does not matter here. */
export function Instances({ given }: { given: URLSearchParams }) {
  const [wanted, setWanted] = useState<Record<string, string>>(Object.fromEntries(given));
  const want = (more: Record<string, string>) => {
    setWanted({ ...wanted, ...more });
    history.replaceState(null, "", link("instances") + query({ ...wanted, ...more }));
  };
  const { search, status, node } = wanted;
  const tests = Object.entries({ status, pnode: node }).filter(([, value]) => value);
  const filter = tests.length ? JSON.stringify(["&", ...tests.map((it) => ["==", ...it])]) : null;
  const { after, buttons } = usePager(query(wanted));
  const path = `instances${query({ fields: FIELDS, limit: 50, search, filter, after })}`;
  const page = useLive<Page<Instance>>(path, ["instance", "node"]);
  const { button, dialog } = useAction();
  return (
    <>
      <Title text="Instances">{useMay("cluster", "write") && button(creation, true)}</Title>
      {dialog}
      <search class="row">
        <label class="wide">
          Search
          <input
            type="search"
            placeholder="Name, node, tag or address"
            value={search}
            onInput={(event) => want({ search: event.currentTarget.value })}
          />
        </label>
        <label>
          State
          <select
            value={status ?? ""}
            onChange={(event) => want({ status: event.currentTarget.value })}
          >
            <option value="">any</option>
            {Object.entries(STATES).map(([value, [text]]) => (
              <option value={value}>{text}</option>
            ))}
          </select>
        </label>
        {node && (
          <button onClick={() => want({ node: "" })}>Show all nodes, not only {node}</button>
        )}
      </search>
      <Await it={page}>
        {({ items, total, next }) => (
          <>
            <p role="status" class="quiet">
              {count(total, "instance")}
            </p>
            {total > 0 && (
              <Table name="Instances" rows={items} id={(it) => it.name} columns={COLUMNS} />
            )}
            {buttons(next)}
          </>
        )}
      </Await>
    </>
  );
}
