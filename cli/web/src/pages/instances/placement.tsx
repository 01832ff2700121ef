import { action } from "../../actions/action";
import { useApi } from "../../api/queries";
import type { Instance, InstanceItem } from "../../api/types";
import { Await } from "../../components/loading";
import { optional, useTargetNodes } from "../../forms/options";
import { type Targets, applyTo } from "./targets";

const AUTOMATIC = "Let Gantry choose";

export function migrate(targets: Targets, instance?: InstanceItem & Partial<Instance>) {
  const description = {
    ...applyTo(targets, "Migrate"),
    values: { node: instance?.replica?.node },
    consequence: "A running guest keeps running, apart from a short pause at the end.",
  };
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

export const failOver = (name: string) =>
  action("fail_over_instance", {
    ...applyTo(name, "Fail over"),
    warning: "A running guest is stopped, and boots again on the other node.",
    Form({ Field }) {
      const instance = useApi("get_instance", { path: { instance_name: name } });
      const nodes = optional(AUTOMATIC, useTargetNodes(instance.data?.node));
      return (
        <Await loaded={instance}>
          {({ secondary_node, replica }) =>
            secondary_node || replica ? (
              <Field.Check
                name="ignore_consistency"
                label={`Accept the loss of writes that the replica on ${secondary_node ?? replica?.node} has missed`}
              />
            ) : (
              <Field.Select name="node" label="Target node" wide options={nodes} />
            )
          }
        </Await>
      );
    },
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
