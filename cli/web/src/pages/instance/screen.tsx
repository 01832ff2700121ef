import { useQuery } from "@tanstack/react-query";
import { MonitorOff } from "lucide-react";
import type { Instance } from "../../api/types";
import { link } from "../../format";
import { allows } from "../../session";
import { isRunning } from "../instances/power";

/** A picture of the guest's screen. It is taken once, because each one opens the display. */
export function Screen({ instance }: { instance: Instance }) {
  const { name, hypervisor } = instance;
  const obstacle =
    (!allows(instance.right, "operate") && "You may not see its screen.") ||
    (!isRunning(instance) && "The guest is not running.") ||
    (hypervisor !== "kvm" && "Only KVM guests have a picture here.");
  const { data, error } = useQuery({
    queryKey: ["screen", name, instance.status],
    queryFn: async ({ signal }) => (await import("../../lazy/display")).capture(name, signal),
    enabled: !obstacle,
    staleTime: "static",
  });

  if (data && !obstacle) {
    return (
      <a className="card picture" href={link("instances", name, "display")}>
        <img src={data} alt={`The screen of ${name}; open it`} />
      </a>
    );
  }
  return (
    <p className="card picture blank">
      <MonitorOff /> {obstacle || error?.message || "Taking a picture…"}
    </p>
  );
}
