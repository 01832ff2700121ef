import { action } from "../actions/action";
import { AdminButton } from "../actions/host";
import { reloadAll, useApi } from "../api/queries";
import type { Cluster, StorageUnit } from "../api/types";
import { Title } from "../components/layout";
import { Await } from "../components/loading";
import { Meter } from "../components/status";
import { type Column, Table } from "../components/table";
import { commas, link, mib } from "../format";

const COLUMNS: Column<StorageUnit>[] = [
  {
    title: "Node",
    value: (unit) => unit.node,
    cell: ({ node }) => <a href={link("nodes", node)}>{node}</a>,
  },
  { title: "Kind", phone: "beside-name", value: (unit) => unit.kind },
  { title: "Name", phone: "untitled", value: (unit) => unit.name },
  {
    title: "Used",
    descendingFirst: true,
    value: (unit) => unit.used_mib,
    cell: (unit) => <Meter name="Used" used={unit.used_mib} total={unit.size_mib} format={mib} />,
  },
  { title: "Free", value: (unit) => unit.free_mib, cell: (unit) => mib(unit.free_mib) },
  {
    title: "Takes new disks",
    phone: "hidden",
    cell: (unit) => (unit.is_allocatable ? "yes" : "no"),
  },
];

export function Storage() {
  const cluster = useApi("get_cluster", {}).data;
  return (
    <>
      <Title text="Storage">
        <button onClick={reloadAll}>Refresh</button>
        {cluster && <AdminButton action={configure(cluster)} />}
      </Title>
      {cluster && (
        <p className="quiet">
          Enabled disk templates: {commas(cluster.disk_templates)}. The first is the default.
        </p>
      )}
      <Await loaded={useApi("list_storage", {})}>
        {({ items }) => <Table name="Storage units" rows={items} columns={COLUMNS} />}
      </Await>
    </>
  );
}

function configure({ disk_templates, settings }: Cluster) {
  const setting = (name: string) => `${settings[name] ?? ""}`;
  return action("update_cluster", {
    verb: "Configure",
    title: "Configure the cluster's storage",
    values: {
      disk_templates,
      volume_group: setting("volume_group_name"),
      file_storage_dir: setting("file_storage_dir"),
      shared_file_storage_dir: setting("shared_file_storage_dir"),
    },
    onlyChanges: true,
    Form: ({ Field }) => (
      <>
        <Field.List
          name="disk_templates"
          label="Disk templates"
          hint="Such as file, sharedfile, plain, thin, zfs, drbd, san or rbd. The first is the default."
          required
          wide
        />
        <Field.Text name="volume_group" label="LVM volume group" wide />
        <Field.Text name="file_storage_dir" label="Directory for local files" wide />
        <Field.Text name="shared_file_storage_dir" label="Directory for shared files" wide />
      </>
    ),
  });
}
