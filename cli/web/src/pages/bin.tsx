import { action } from "../actions/action";
import { ActionButton, AdminButton } from "../actions/host";
import { useApi } from "../api/queries";
import type { BinEntry, Cluster } from "../api/types";
import { Title } from "../components/layout";
import { Await } from "../components/loading";
import { type Column, Table } from "../components/table";
import { count, dateTime, mib, userName } from "../format";
import { allows, useClusterRight, useSession } from "../session";

const HOUR_S = 3_600;

const nameOf = ({ disk, instance }: BinEntry) => (disk ? `disk ${disk} of ${instance}` : instance);
const hoursOf = (cluster: Cluster) => Math.ceil(cluster.bin_time_s / HOUR_S);

const COLUMNS: Column<BinEntry>[] = [
  { title: "Name", value: nameOf },
  {
    title: "Size",
    phone: "beside-name",
    value: (entry) => entry.size_mib,
    cell: (entry) => mib(entry.size_mib),
  },
  { title: "Project", value: (entry) => entry.project },
  { title: "Deleted", value: (entry) => entry.deleted, cell: (entry) => dateTime(entry.deleted) },
  { title: "By", phone: "hidden", value: (entry) => userName(entry.deleted_by) },
  {
    title: "Kept until",
    value: (entry) => entry.expires,
    cell: (entry) => dateTime(entry.expires),
  },
];

export function Bin() {
  const mayManage = allows(useSession().instances, "manage");
  const cluster = useApi("get_cluster", {}, { enabled: useClusterRight("read") }).data;
  return (
    <>
      <Title text="Bin">{cluster && <AdminButton action={changeTime(cluster)} />}</Title>
      {cluster && (
        <p className="hint">
          {cluster.bin_time_s
            ? `Deleted instances and disks stay here for ${count(hoursOf(cluster), "hour")}, and still take space.`
            : "The bin is turned off, so instances and disks are deleted at once."}
        </p>
      )}
      <Await loaded={useApi("list_bin", {})}>
        {({ items }) => (
          <Table
            name="Bin"
            rows={items}
            rowId={(entry) => entry.uuid}
            columns={COLUMNS}
            empty="The bin is empty."
            controls={(entry) =>
              mayManage && (
                <>
                  <ActionButton action={restore(entry)} />
                  <ActionButton action={purge(entry)} />
                </>
              )
            }
          />
        )}
      </Await>
    </>
  );
}

const restore = (entry: BinEntry) =>
  action("restore_bin_entry", {
    verb: "Restore",
    title: `Restore ${nameOf(entry)}`,
    path: { entry_uuid: entry.uuid },
    Form: entry.disk
      ? undefined
      : ({ Field }) => (
          <Field.Text
            name="name"
            label="Name"
            placeholder={entry.instance}
            hint="Give another if a new instance has this one."
            wide
          />
        ),
  });

const purge = (entry: BinEntry) =>
  action("purge_bin_entry", {
    verb: "Purge",
    title: `Purge ${nameOf(entry)}`,
    path: { entry_uuid: entry.uuid },
    warning: "All its data is deleted. This cannot be undone.",
    confirmation: entry.instance,
  });

type Retention = { hours: number; bin_for_ganeti: boolean };

const changeTime = (cluster: Cluster) =>
  action<"update_cluster", Retention>("update_cluster", {
    verb: "Change",
    title: "Change the bin",
    values: { hours: hoursOf(cluster), bin_for_ganeti: cluster.bin_for_ganeti },
    Form: ({ Field }) => (
      <>
        <Field.Amount
          name="hours"
          label="Hours"
          hint="For what is deleted from now on. 0 deletes it at once."
          required
          wide
        />
        <Field.Check name="bin_for_ganeti" label="Also for Ganeti's commands and API" />
      </>
    ),
    body: ({ hours, bin_for_ganeti }) => ({ bin_time_s: hours * HOUR_S, bin_for_ganeti }),
  });
