import { action } from "../../actions/action";
import { ActionButton } from "../../actions/host";
import type { Instance, Snapshot } from "../../api/types";
import { Section } from "../../components/layout";
import { Badge } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { dateTime } from "../../format";
import { allows } from "../../session";
import { CONSISTENCY } from "../backups/columns";
import { takeSnapshot } from "../instances/lifecycle";
import { isRunning, stop } from "../instances/power";

const COLUMNS: Column<Snapshot>[] = [
  { title: "Name", value: (row) => row.name },
  {
    title: "State",
    phone: "beside-name",
    cell: ({ state }) => <Badge tone={state === "ready" ? "good" : "warn"}>{state}</Badge>,
  },
  {
    title: "Taken",
    value: (row) => row.created,
    cell: (row) => dateTime(row.created) + (row.is_scheduled ? ", by the schedule" : ""),
  },
  {
    title: "Guest",
    cell: (row) =>
      row.has_memory ? "with its memory" : row.consistency && CONSISTENCY[row.consistency],
  },
];

export function Snapshots({ instance }: { instance: Instance }) {
  const { name, snapshots } = instance;
  const mayManage = allows(instance.right, "manage");
  const stopToRevert = {
    ...stop(name),
    verb: "Stop to revert",
    outcome: () => <p>Now you can revert it to a snapshot.</p>,
  };
  const controls = (snapshot: Snapshot) =>
    mayManage && (
      <>
        {(snapshot.state === "ready" || snapshot.state === "reverting") && (
          <ActionButton action={isRunning(instance) ? stopToRevert : revert(name, snapshot)} />
        )}
        <ActionButton action={remove(name, snapshot.name)} />
      </>
    );
  return (
    <Section title="Snapshots" controls={mayManage && <ActionButton action={takeSnapshot(name)} />}>
      <Table name="Snapshots" rows={snapshots.toReversed()} columns={COLUMNS} controls={controls} />
    </Section>
  );
}

const revert = (instance_name: string, { name: snapshot_name, has_memory }: Snapshot) =>
  action("revert_snapshot", {
    verb: "Revert",
    title: `Revert ${instance_name} to ${snapshot_name}`,
    path: { instance_name, snapshot_name },
    Form: has_memory
      ? ({ Field }) => (
          <Field.Check
            name="without_memory"
            label="Revert only the disks"
            hint="Otherwise the instance is suspended afterwards, and its next start continues the guest."
          />
        )
      : undefined,
    consequence: "The CPUs, the size of the memory and the settings stay as they are now.",
    warning: "Everything that was written after the snapshot is lost.",
    confirmation: instance_name,
  });

const remove = (instance_name: string, snapshot_name: string) =>
  action("delete_snapshot", {
    verb: "Delete",
    title: `Delete the snapshot ${snapshot_name} of ${instance_name}`,
    path: { instance_name, snapshot_name },
    warning: "You can no longer revert to it. The disks keep their current content.",
  });
