import { type RowSelectionState, functionalUpdate } from "@tanstack/react-table";
import { useState } from "react";
import { ActionButton } from "../../actions/host";
import { preload, useApi } from "../../api/queries";
import type { InstanceItem, InstanceOrder, InstanceStatus, Right } from "../../api/types";
import { Title } from "../../components/layout";
import { Await } from "../../components/loading";
import { PAGE_SIZE, useCursor } from "../../components/pager";
import { Badge, INSTANCE_STATES, InstanceState, Meter, Tags } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { count, decimal, link, mib, queryString } from "../../format";
import { allows, useSession } from "../../session";
import { backUp } from "../backups/actions";
import { creation } from "./create";
import { remove, takeSnapshot } from "./lifecycle";
import { migrate } from "./placement";
import { forceOff, reboot, start, stop } from "./power";
import { RowControls } from "./row-controls";

type Criteria = {
  search?: string;
  status?: InstanceStatus;
  node?: string;
  project?: string;
  sort?: InstanceOrder;
  descending?: string;
};

const COLUMNS: (Column<InstanceItem> & { id?: InstanceOrder })[] = [
  {
    id: "name",
    title: "Name",
    value: (row) => row.name,
    cell: ({ name }) => <a href={link("instances", name)}>{name}</a>,
  },
  {
    id: "status",
    title: "State",
    phone: "beside-name",
    value: (row) => row.status,
    cell: (row) => (
      <>
        <InstanceState status={row.status} />{" "}
        {row.needs_restart && <Badge tone="warn">needs a restart</Badge>}
      </>
    ),
  },
  { id: "node", title: "Node", phone: "untitled", value: (row) => row.node },
  { id: "project", title: "Project", phone: "hidden", value: (row) => row.project },
  {
    id: "cpu_use",
    title: "CPU",
    descendingFirst: true,
    value: (row) => row.used_cpus,
    cell: (row) => <Meter name="CPU" used={row.used_cpus} total={row.vcpus} format={decimal} />,
  },
  {
    id: "memory_use",
    title: "Memory",
    phone: "untitled",
    descendingFirst: true,
    value: (row) => row.used_memory_mib,
    cell: (row) => (
      <Meter name="Memory" used={row.used_memory_mib} total={row.memory_mib} format={mib} />
    ),
  },
  {
    id: "disk",
    title: "Disk",
    phone: "hidden",
    descendingFirst: true,
    value: (row) => row.disk_mib,
    cell: (row) => row.disk_mib > 0 && mib(row.disk_mib),
  },
  { title: "Address", phone: "hidden", cell: (row) => row.addresses[0] },
  { title: "Tags", phone: "hidden", cell: (row) => <Tags tags={row.tags} /> },
];

function requestFor(criteria: Criteria, after?: string) {
  const { search, status, node, project, sort = "name" } = criteria;
  const descending = !!criteria.descending;
  return { query: { search, status, node, project, sort, descending, limit: PAGE_SIZE, after } };
}

export const preloadInstances = (params: URLSearchParams) =>
  preload("list_instances", requestFor(Object.fromEntries(params)));

/** The gateway searches, sorts and pages, so the size of the cluster does not matter here. */
export function Instances({ params }: { params: URLSearchParams }) {
  const right = useSession().instances;
  const [criteria, setCriteria] = useState<Criteria>(Object.fromEntries(params));
  const [rowSelection, setRowSelection] = useState<RowSelectionState>({});
  const { after, pager } = useCursor(queryString(criteria));

  const { search, status, node, project, sort = "name" } = criteria;
  const descending = !!criteria.descending;
  const sorting = [{ id: sort, desc: descending }];
  const page = useApi("list_instances", requestFor(criteria, after));

  function update(changes: Criteria) {
    setCriteria({ ...criteria, ...changes });
    setRowSelection({});
    history.replaceState(null, "", link("instances") + queryString({ ...criteria, ...changes }));
  }

  return (
    <>
      <Title
        text="Instances"
        badge={
          <span role="status" className="quiet">
            {page.data && count(page.data.total, "instance")}
          </span>
        }
      >
        {allows(right, "manage") && <ActionButton action={creation(project)} isMain />}
      </Title>
      <Filters criteria={criteria} update={update} />
      <Await loaded={page}>
        {({ items, next }) => (
          <>
            <Table
              name="Instances"
              rows={items}
              rowId={(row) => row.name}
              columns={COLUMNS}
              controls={(row) => <RowControls instance={row} />}
              empty={
                search || status || node ? "No instance matches." : "There are no instances yet."
              }
              options={{
                state: { sorting, rowSelection },
                manualSorting: true,
                onSortingChange: (updater) => {
                  const [{ id, desc }] = functionalUpdate(updater, sorting);
                  update({ sort: id as InstanceOrder, descending: desc ? "true" : undefined });
                },
                enableRowSelection:
                  allows(right, "operate") && ((row) => allows(row.original.right, "operate")),
                onRowSelectionChange: setRowSelection,
              }}
            />
            {pager(next)}
            <Selection instances={items.filter((item) => rowSelection[item.name] === true)} />
          </>
        )}
      </Await>
    </>
  );
}

const Filters = ({
  criteria,
  update,
}: {
  criteria: Criteria;
  update: (changes: Criteria) => void;
}) => (
  <search className="row">
    <input
      type="search"
      aria-label="Search"
      placeholder="Name, node, tag or address"
      value={criteria.search ?? ""}
      onChange={({ target }) => update({ search: target.value || undefined })}
    />
    <select
      aria-label="State"
      value={criteria.status ?? ""}
      onChange={({ target }) => update({ status: (target.value as InstanceStatus) || undefined })}
    >
      <option value="">Any state</option>
      {Object.entries(INSTANCE_STATES).map(([value, [text]]) => (
        <option key={value} value={value}>
          {text}
        </option>
      ))}
    </select>
    {(["node", "project"] as const)
      .filter((key) => criteria[key])
      .map((key) => (
        <button key={key} onClick={() => update({ [key]: undefined })}>
          Show all {key}s, not only {criteria[key]}
        </button>
      ))}
  </search>
);

function Selection({ instances }: { instances: InstanceItem[] }) {
  if (!instances.length) return null;
  const names = instances.map((instance) => instance.name);
  const may = (right: Right) => instances.every((instance) => allows(instance.right, right));
  const actions = [
    start,
    stop,
    reboot,
    forceOff,
    ...(may("write") ? [migrate, backUp] : []),
    ...(may("manage") ? [takeSnapshot, remove] : []),
  ];
  return (
    <section className="card row selection" aria-label="Selected instances">
      <b role="status">{names.length} selected</b>
      {actions.map((actionFor, index) => (
        <ActionButton key={index} action={actionFor(names)} />
      ))}
    </section>
  );
}
