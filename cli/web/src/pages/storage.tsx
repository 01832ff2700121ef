import { Plus } from "lucide-react";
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
        {cluster && <AdminButton action={attach(cluster)} isMain />}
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

/** The kinds of storage that have a pool of their own, with the labels of their parameters. */
const KINDS: Record<string, { title: string; needs: string; labels: Record<string, string> }> = {
  zfs: {
    title: "ZFS",
    needs: "Each node needs a pool with this name.",
    labels: { pool: "Pool" },
  },
  san: {
    title: "SAN",
    needs: "All nodes must be logged in, and see one empty volume group.",
    labels: { vg: "Volume group" },
  },
  rbd: {
    title: "Ceph",
    needs: "Each node needs ceph-common, ceph.conf and the client's keyring.",
    labels: { pool: "Pool", "user-id": "Client, such as gantry" },
  },
  gluster: {
    title: "Gluster",
    needs: "Each node needs glusterfs-client.",
    labels: { host: "Servers, joined by +", volume: "Volume" },
  },
};

type Attachment = {
  template: string;
  isDefault: boolean;
  disk_parameters: Record<string, Record<string, string>>;
};

const attach = ({ disk_templates }: Cluster) =>
  action<"update_cluster", Attachment>("update_cluster", {
    verb: "Attach storage",
    Icon: Plus,
    title: "Attach storage",
    values: { template: "zfs", isDefault: false },
    body: ({ template, isDefault, disk_parameters }) => ({
      disk_templates: [...new Set([...(isDefault ? [template] : []), ...disk_templates, template])],
      disk_parameters: { [template]: disk_parameters[template] ?? {} },
    }),
    Form({ Field, values: { template = "zfs" } }) {
      const kind = KINDS[template];
      return (
        <>
          <Field.Select
            name="template"
            label="Kind"
            options={Object.entries(KINDS).map(([name, { title }]) => [name, title])}
            hint={kind?.needs}
            wide
          />
          {Object.entries(kind?.labels ?? {}).map(([key, label]) => (
            <Field.Text
              key={`${template}.${key}`}
              name={`disk_parameters.${template}.${key}`}
              label={label}
              required
              wide
            />
          ))}
          <Field.Check name="isDefault" label="Use it for new instances by default" wide />
        </>
      );
    },
  });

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
