import { Pause, Play, RotateCw, Square } from "lucide-react";
import { action } from "../../actions/action";
import type { InstanceItem } from "../../api/types";
import { link } from "../../format";
import { type Targets, applyTo } from "./targets";

const warning = "Everything that runs in the guest is interrupted.";

export const isRunning = ({ status }: InstanceItem) =>
  status === "running" || status === "unexpectedly_running";

export const isSuspended = ({ status }: InstanceItem) => status === "suspended";

/** Whether the instance's node takes requests. */
export const hasNode = ({ status }: InstanceItem) =>
  status !== "node_down" && status !== "node_offline";

export const canStart = (instance: InstanceItem) =>
  hasNode(instance) && !isRunning(instance) && instance.status !== "offline";

export const canStop = (instance: InstanceItem) =>
  hasNode(instance) &&
  !isSuspended(instance) &&
  instance.status !== "stopped" &&
  instance.status !== "offline";

export const start = (targets: Targets) =>
  action("start_instance", {
    ...applyTo(targets, "Start"),
    Icon: Play,
    values: {},
    isRoutine: true,
  });

export const stop = (targets: Targets) =>
  action("stop_instance", {
    ...applyTo(targets, "Stop"),
    Icon: Square,
    values: {},
    warning,
    consequence: "The guest is asked to shut down. After two minutes, its power is cut.",
  });

export const suspend = (targets: Targets) =>
  action("suspend_instance", {
    ...applyTo(targets, "Suspend"),
    Icon: Pause,
    warning: "The guest does not answer until you start it again.",
    consequence: "Its memory is saved on its node, and it later continues where it was.",
  });

export const discardMemory = (targets: Targets) =>
  action("stop_instance", {
    ...applyTo(targets, "Discard memory", "Discard the saved memory of"),
    values: { discard_memory: true },
    warning: "Data that the guest has not written to its disks is lost. Its next start boots it.",
  });

export const reboot = (targets: Targets) =>
  action("reboot_instance", {
    ...applyTo(targets, "Reboot"),
    Icon: RotateCw,
    values: {},
    warning,
    consequence: "The guest is down while it shuts down and boots. It gets its pending changes.",
  });

export const forceOff = (targets: Targets) =>
  action("stop_instance", {
    ...applyTo(targets, "Force off"),
    values: { timeout_s: 0 },
    warning: "This cuts the guest's power. Data that it has not written to its disks is lost.",
  });

export const startFromCd = (name: string) =>
  action("start_instance", {
    ...applyTo(name, "Start from the CD", "Boot the CD of"),
    values: { boot_cdrom: true },
    destination: () => link("instances", name, "display"),
  });
