import { Monitor, SquareTerminal } from "lucide-react";
import { ActionButton } from "../../actions/host";
import { ActionMenu } from "../../actions/menu";
import { useApi } from "../../api/queries";
import type { Instance } from "../../api/types";
import { Title } from "../../components/layout";
import { Await } from "../../components/loading";
import { InstanceState } from "../../components/status";
import { capitalize, link } from "../../format";
import { allows } from "../../session";
import { InstanceHistory } from "../history";
import { clone, makeTemplate, reinstall, remove, rename } from "../instances/lifecycle";
import { activateDisks, failOver, migrate, replaceDisks } from "../instances/placement";
import { dropOldDisks, removeReplica, setReplica, updateReplica } from "../instances/replica";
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
  startFromCd,
  stop,
  suspend,
} from "../instances/power";
import { recover } from "../nodes/actions";
import { Backups } from "./backups";
import { Hardware } from "./hardware";
import { Settings } from "./settings";
import { Snapshots } from "./snapshots";
import { PendingChanges, Summary } from "./summary";

const TABS = Object.entries({
  summary: Summary,
  hardware: Hardware,
  snapshots: Snapshots,
  backups: Backups,
  settings: Settings,
  history: InstanceHistory,
});

export function InstancePage({ name, tab }: { name: string; tab?: string }) {
  const loaded = useApi("get_instance", { path: { instance_name: name } });
  const instance = loaded.data;
  const [current, Tab] = TABS.find(([key]) => key === tab) ?? TABS[0];
  return (
    <>
      <Title
        text={name}
        badge={<span role="status">{instance && <InstanceState status={instance.status} />}</span>}
      >
        {instance && allows(instance.right, "operate") && <Controls instance={instance} />}
      </Title>
      <nav className="tabs" aria-label="Instance">
        {TABS.map(([key]) => (
          <a key={key} href={link("instances", name, key)} aria-current={key === current && "page"}>
            {capitalize(key)}
          </a>
        ))}
      </nav>
      <Await loaded={loaded}>
        {(instance) => (
          <>
            <PendingChanges instance={instance} />
            <Tab instance={instance} />
          </>
        )}
      </Await>
    </>
  );
}

function Controls({ instance }: { instance: Instance }) {
  const { name, status } = instance;
  const mayManage = allows(instance.right, "manage");
  const mayWrite = allows(instance.right, "write");
  const isMirrored = !!instance.secondary_node;

  return (
    <>
      {mayWrite && status === "node_down" && (
        <ActionButton action={recover(instance.node)} isMain />
      )}
      {mayWrite && status === "node_offline" && <ActionButton action={failOver(name)} isMain />}
      {canStart(instance) && <ActionButton action={start(name)} isMain />}
      {canStop(instance) && <ActionButton action={stop(name)} />}
      {isRunning(instance) && (
        <>
          <ActionButton action={reboot(name)} />
          <a className="button" href={link("instances", name, "serial")}>
            <SquareTerminal /> Console
          </a>
          <a className="button" href={link("instances", name, "display")}>
            <Monitor /> Display
          </a>
        </>
      )}
      <ActionMenu
        actions={[
          canStop(instance) && forceOff(name),
          mayWrite && isRunning(instance) && suspend(name),
          isSuspended(instance) && discardMemory(name),
          mayManage &&
            canStart(instance) &&
            !isSuspended(instance) &&
            !!instance.cdrom &&
            startFromCd(name),
          mayWrite && hasNode(instance) && migrate(name, instance),
          mayWrite && (!instance.has_local_disks || !!instance.replica) && failOver(name),
          mayWrite && instance.has_local_disks && setReplica(instance),
          mayWrite && !!instance.replica && updateReplica(name),
          mayWrite && !!instance.replica && removeReplica(name),
          mayWrite && instance.has_old_disks && dropOldDisks(name),
          mayWrite && isMirrored && activateDisks(name),
          mayWrite && isMirrored && replaceDisks(name),
          mayWrite && clone(instance),
          mayWrite && makeTemplate(name),
          mayWrite && rename(name),
          mayManage && reinstall(instance),
          mayManage && remove(name),
        ]}
      />
    </>
  );
}
