import { SquareTerminal } from "lucide-react";
import { IconButton } from "../../actions/host";
import { ActionMenu } from "../../actions/menu";
import type { InstanceItem, Right } from "../../api/types";
import { link } from "../../format";
import { allows } from "../../session";
import { backUp } from "../backups/actions";
import { remove, takeSnapshot } from "./lifecycle";
import { migrate } from "./placement";
import {
  canStart,
  canStop,
  discardMemory,
  forceOff,
  hasNode,
  isRunning,
  isSuspended,
  reboot,
  start,
  stop,
  suspend,
} from "./power";

export function RowControls({ instance }: { instance: InstanceItem }) {
  const { name } = instance;
  const may = (right: Right) => allows(instance.right, right);
  if (!may("operate")) return null;
  return (
    <>
      {canStart(instance) && <IconButton action={start(name)} />}
      {isRunning(instance) && (
        <a
          className="button icon"
          href={link("instances", name, "serial")}
          aria-label={`Console of ${name}`}
          title="Console"
        >
          <SquareTerminal />
        </a>
      )}
      <ActionMenu
        rowName={name}
        actions={[
          canStop(instance) && stop(name),
          isRunning(instance) && reboot(name),
          canStop(instance) && forceOff(name),
          may("write") && isRunning(instance) && suspend(name),
          isSuspended(instance) && discardMemory(name),
          may("write") && hasNode(instance) && migrate(name, instance),
          may("manage") && hasNode(instance) && takeSnapshot(name),
          may("write") && hasNode(instance) && backUp(name),
          may("manage") && remove(name),
        ]}
      />
    </>
  );
}
