import { type FormProps, action } from "../../actions/action";
import type { Node, NodeMaintenance } from "../../api/types";
import { commas, link } from "../../format";
import { useNames } from "../../forms/options";
import { Departures } from "./departures";

const STOP_POLICIES = [
  ["never", "None"],
  ["if_needed", "Those that cannot move while they run"],
  ["avoid_copies", "Also those with local disks, instead of copying these"],
] as const;

function Rules({ Field }: Pick<FormProps<NodeMaintenance>, "Field">) {
  return (
    <>
      <Field.Select
        name="stop_instances"
        label="Guests that may be shut down"
        options={STOP_POLICIES}
      />
      <Field.Check
        name="suspend_instances"
        label="Suspend guests that cannot move"
        hint="A KVM guest waits with its memory on disk, and then continues where it was."
      />
      <Field.Check
        name="ignore_soft_errors"
        label="Accept conflicts"
        hint="If no better node has room, a guest may go to one that is overcommitted, leaves no reserve for a failure, or has a guest that it should avoid."
      />
    </>
  );
}

export const beginMaintenance = ({ name: node_name, role }: Node) =>
  action("begin_maintenance", {
    verb: "Take out of service",
    title: `Take ${node_name} out of service`,
    path: { node_name },
    values: { stop_instances: "never" },
    Form: ({ Field, values }) => (
      <>
        <p className="wide">
          Its instances move to other nodes, and come back when you return it to service.
          {role === "master" && " It is the master, so another node becomes the master first."}
        </p>
        <Rules Field={Field} />
        <Departures node_name={node_name} rules={values} />
      </>
    ),
    destination: (_, workflow) => link("workflows", workflow.id),
  });

export const endMaintenance = ({ name, role, displaced_instances }: Node) =>
  action("end_maintenance", {
    verb: role === "drained" ? "Return to service" : "Bring instances back",
    title: `Return ${name} to service`,
    path: { node_name: name },
    values: { stop_instances: "never" },
    Form: ({ Field }) => (
      <>
        <p className="wide">These instances come back: {commas(displaced_instances)}.</p>
        <Rules Field={Field} />
      </>
    ),
    destination: (_, workflow) => link("workflows", workflow.id),
  });

export const evacuate = (node_name: string) =>
  action("evacuate_node", {
    verb: "Evacuate",
    title: `Empty ${node_name} for good`,
    path: { node_name },
    Form: ({ Field }) => (
      <>
        <p className="wide">
          The node gets no new instances. Its own move to other nodes, and do not come back.
        </p>
        <Field.Check
          name="move_replicas"
          label="Also move the secondary replicas of disks"
          hint="Choose this if the node will be away for long."
        />
      </>
    ),
  });

export const recover = (node_name: string) =>
  action("recover_node", {
    verb: "Recover",
    title: `Recover from the failure of ${node_name}`,
    path: { node_name },
    Form: ({ Field }) => (
      <>
        <p className="wide">
          Gantry marks the node offline and starts its instances on other nodes. The plan lists
          those that cannot start.
        </p>
        <p className="notice wide">
          If the machine is still running, its guests run twice and destroy their disks.
        </p>
        <Field.Check
          name="is_powered_off"
          label="I have made sure that the machine is powered off"
          required
        />
      </>
    ),
  });

export const returnToService = ({ name, role }: Node) =>
  action("update_node", {
    verb: "Return to service",
    title: `Return ${name} to service`,
    path: { node_name: name },
    values: role === "offline" ? { offline: false } : { drained: false },
  });

export const drain = (node_name: string) =>
  action("update_node", {
    verb: "Drain",
    title: `Place no new instances on ${node_name}`,
    path: { node_name },
    values: { drained: true },
  });

export const markOffline = (node_name: string) =>
  action("update_node", {
    verb: "Mark offline",
    title: `Mark ${node_name} offline`,
    path: { node_name },
    values: { offline: true },
    warning: "You state that the machine runs no guests, so they may start on other nodes.",
  });

export const makeMaster = (node_name: string) =>
  action("make_master", {
    verb: "Make it the master",
    title: `Make ${node_name} the master`,
    path: { node_name },
    warning: "The cluster takes no requests for a moment. Guests keep running.",
  });

export const removeNode = (node_name: string) =>
  action("delete_node", {
    verb: "Remove",
    title: `Remove ${node_name} from the cluster`,
    path: { node_name },
    confirmation: node_name,
    destination: () => link("nodes"),
  });

export const rollingReboot = (nodes: string[]) =>
  action("start_rolling_reboot", {
    verb: nodes.length ? "Reboot" : "Reboot nodes",
    title: "Reboot nodes in turn",
    values: { nodes, stop_instances: "never" },
    Form: ({ Field }) => (
      <>
        <Field.Checks name="nodes" label="Nodes" options={useNames("list_nodes")} />
        <Rules Field={Field} />
      </>
    ),
    warning: "Gantry empties each node, reboots it, and brings its instances back.",
    destination: (_, workflow) => link("workflows", workflow.id),
  });
