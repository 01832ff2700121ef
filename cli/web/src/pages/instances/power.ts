import { action } from "../../actions/action";
import type { InstanceItem } from "../../api/types";
import { link } from "../../format";
import { type Targets, applyTo } from "./targets";

const warning = "Everything that runs in the guest is interrupted.";

export const isRunning = ({ status }: InstanceItem) =>
  status === "running" || status === "unexpectedly_running";

export const start = (targets: Targets) =>
  action("start_instance", { ...applyTo(targets, "Start"), values: {} });

export const stop = (targets: Targets) =>
  action("stop_instance", { ...applyTo(targets, "Stop"), values: {}, warning });

export const reboot = (targets: Targets) =>
  action("reboot_instance", { ...applyTo(targets, "Reboot"), values: {}, warning });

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
