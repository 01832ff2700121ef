import { useState } from "preact/hooks";
import { useAction } from "../action";
import { type Instance, type Page, query } from "../api";
import { addresses, count, link, mib } from "../format";
import { useLive } from "../live";
import { Await, InstanceState, STATES, Table, Title, usePermission, usePager } from "../components";
import { creation } from "./create";

const FIELDS =
  "name,status,pnode,be/maxmem,be/vcpus,disk_template,disk.sizes,nic.ips,nic.ip6s,tags";

const COLUMNS = {
  Name: (instance: Instance) => <a href={link("instances", instance.name)}>{instance.name}</a>,
  State: (instance: Instance) => <InstanceState status={instance.status} />,
  Node: (instance: Instance) => instance.pnode,
  Size: (instance: Instance) =>
    `${count(instance["be/vcpus"], "CPU")}, ${mib(instance["be/maxmem"])}`,
  Disks: (instance: Instance) =>
    [instance.disk_template, ...instance["disk.sizes"].map(mib)].join(", "),
  Addresses: (instance: Instance) => addresses(instance).join(", "),
  Tags: (instance: Instance) => instance.tags.join(", "),
};

/** The gateway does the searching and paging, so the size of the cluster does not matter here. */
export function Instances({ params }: { params: URLSearchParams }) {
  const [criteria, setCriteria] = useState<Record<string, string>>(Object.fromEntries(params));
  const updateCriteria = (changes: Record<string, string>) => {
    setCriteria({ ...criteria, ...changes });
    history.replaceState(null, "", link("instances") + query({ ...criteria, ...changes }));
  };
  const { search, status, node } = criteria;
  const conditions = Object.entries({ status, pnode: node }).filter(([, value]) => value);
  const filter = conditions.length
    ? JSON.stringify(["&", ...conditions.map((condition) => ["==", ...condition])])
    : null;
  const { after, buttons } = usePager(query(criteria));
  const path = `instances${query({ fields: FIELDS, limit: 50, search, filter, after })}`;
  const page = useLive<Page<Instance>>(path, ["instance", "node"]);
  const { button, dialog } = useAction();
  return (
    <>
      <Title text="Instances">{usePermission("cluster", "write") && button(creation, true)}</Title>
      {dialog}
      <search class="row">
        <label class="wide">
          Search
          <input
            type="search"
            placeholder="Name, node, tag or address"
            value={search}
            onInput={(event) => updateCriteria({ search: event.currentTarget.value })}
          />
        </label>
        <label>
          State
          <select
            value={status ?? ""}
            onChange={(event) => updateCriteria({ status: event.currentTarget.value })}
          >
            <option value="">any</option>
            {Object.entries(STATES).map(([value, [text]]) => (
              <option value={value}>{text}</option>
            ))}
          </select>
        </label>
        {node && (
          <button onClick={() => updateCriteria({ node: "" })}>
            Show all nodes, not only {node}
          </button>
        )}
      </search>
      <Await loaded={page}>
        {({ items, total, next }) => (
          <>
            <p role="status" class="quiet">
              {count(total, "instance")}
            </p>
            {total > 0 && (
              <Table
                name="Instances"
                rows={items}
                id={(instance) => instance.name}
                columns={COLUMNS}
              />
            )}
            {buttons(next)}
          </>
        )}
      </Await>
    </>
  );
}
