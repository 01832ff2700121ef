import { action } from "../../actions/action";
import type { Instance } from "../../api/types";
import { useTargetNodes } from "../../forms/options";
import { applyTo } from "./targets";

export const setReplica = ({ name, node, replica }: Instance) =>
  action("update_replica", {
    ...applyTo(name, "Replicate"),
    values: {
      node: replica?.node,
      interval_s: replica?.interval_s ?? 60,
      max_loss_s: replica?.max_loss_s ?? 0,
    },
    Form({ Field }) {
      const nodes = useTargetNodes(node);
      return (
        <>
          <Field.Select
            name="node"
            label="Node of the replica"
            wide
            options={nodes}
            hint="It keeps a copy of the disks, from which the instance can start if its node dies."
          />
          <Field.Amount name="interval_s" label="Seconds between updates" required />
          <Field.Amount
            name="max_loss_s"
            label="Seconds of writes that a failover may lose"
            hint="With 0, no failover is automatic."
            required
          />
        </>
      );
    },
  });

export const updateReplica = (name: string) =>
  action("replicate_instance", applyTo(name, "Update the replica", "Update the replica of"));

export const removeReplica = (name: string) =>
  action("delete_replica", {
    ...applyTo(name, "Delete the replica", "Delete the replica of"),
    warning: "The instance can no longer start on another node if its own node dies.",
  });

export const dropOldDisks = (name: string) =>
  action("delete_old_disks", {
    ...applyTo(name, "Delete old disks", "Delete the old disks of"),
    warning: "They have the writes that the replica had missed, and the instance's snapshots.",
    confirmation: name,
  });
