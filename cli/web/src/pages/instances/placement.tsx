import { action } from "../../actions/action";
import type { Instance } from "../../api/types";
import { optional, useTargetNodes } from "../../forms/options";
import { type Targets, applyTo } from "./targets";

const AUTOMATIC = "Let Gantry choose";

export function migrate(targets: Targets, instance?: Instance) {
  const description = { ...applyTo(targets, "Migrate"), values: {} };
  // A mirrored instance can only go to its secondary node.
  if (instance?.secondary_node) return action("migrate_instance", description);

  return action("migrate_instance", {
    ...description,
    Form({ Field }) {
      const nodes = useTargetNodes(instance?.node);
      return (
        <Field.Select
          name="node"
          label="Target node"
          wide
          options={instance?.has_local_disks ? nodes : optional(AUTOMATIC, nodes)}
          hint="A running guest keeps running. Local disks are copied to the node that you choose."
        />
      );
    },
  });
}

export const failOver = (name: string, instance?: Instance) =>
  action("fail_over_instance", {
    ...applyTo(name, "Fail over"),
    warning: "A running guest is stopped, and boots again on the other node.",
    Form: ({ Field }) => (
      <>
        <Field.Select
          name="node"
          label="Target node"
          wide
          options={optional(AUTOMATIC, useTargetNodes(instance?.node))}
        />
        <Field.Check
          name="ignore_consistency"
          label="Accept the loss of writes that the other replica has missed"
        />
      </>
    ),
  });

export const activateDisks = (name: string) =>
  action("activate_disks", applyTo(name, "Reconnect replicas", "Reconnect the replicas of"));

export const replaceDisks = (name: string) =>
  action("replace_disks", {
    ...applyTo(name, "Replace replicas", "Replace the replicas of"),
    Form: ({ Field }) => (
      <Field.Select
        name="secondary_node"
        label="New secondary node"
        wide
        options={optional("None: rebuild the failed replicas in place", useTargetNodes())}
      />
    ),
  });
