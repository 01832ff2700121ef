import { action } from "../../actions/action";
import { ActionButton } from "../../actions/host";
import type { Disk, Instance } from "../../api/types";
import { Advice } from "../../components/copy";
import { Section } from "../../components/layout";
import { type Column, Table } from "../../components/table";
import { commas, mib } from "../../format";
import { allows } from "../../session";
import { applyTo } from "../instances/targets";

const COLUMNS: Column<Disk>[] = [
  { title: "Disk", cell: (disk) => commas([`Disk ${disk.index}`, disk.name]) },
  { title: "Size", phone: "beside-name", cell: (disk) => mib(disk.size_mib) },
  {
    title: "Use",
    phone: "untitled",
    cell: (disk) =>
      disk.is_firmware ? "firmware" : disk.is_read_only ? "read-only" : "read and write",
  },
  { title: "Problem", cell: (disk) => disk.problem && <Advice text={disk.problem} /> },
];

export function Disks({ instance: { name, disks, right } }: { instance: Instance }) {
  const mayManage = allows(right, "manage");
  return (
    <Section title="Disks" controls={mayManage && <ActionButton action={add(name)} />}>
      <Table
        name="Disks"
        rows={disks}
        columns={COLUMNS}
        controls={(disk) =>
          mayManage &&
          !disk.is_firmware && (
            <>
              <ActionButton action={grow(name, disk)} />
              <ActionButton action={remove(name, disk)} />
            </>
          )
        }
      />
    </Section>
  );
}

const add = (name: string) =>
  action("add_disk", {
    ...applyTo(name, "Add a disk", "Add a disk to"),
    values: { size_mib: 10_240 },
    Form: ({ Field }) => (
      <>
        <Field.Amount name="size_mib" label="Size in GiB" inGib required />
        <Field.Text name="name" label="Name" placeholder="Optional" />
      </>
    ),
  });

const grow = (instance_name: string, disk: Disk) =>
  action("grow_disk", {
    verb: "Grow",
    title: `Grow disk ${disk.index} of ${instance_name}`,
    path: { instance_name, disk: disk.uuid },
    values: { size_mib: disk.size_mib },
    Form: ({ Field }) => (
      <Field.Amount
        name="size_mib"
        label="New size in GiB"
        hint="A disk can never shrink."
        inGib
        required
        wide
      />
    ),
  });

const remove = (instance_name: string, disk: Disk) =>
  action("delete_disk", {
    verb: "Delete",
    title: `Delete disk ${disk.index} of ${instance_name}`,
    path: { instance_name, disk: disk.uuid },
    warning:
      "Unmount the disk in the guest first. It goes to the bin. If the cluster has none, it is deleted at once.",
    confirmation: `disk ${disk.index}`,
  });
