import { type Action, useAction } from "../action";
import type { Instance } from "../api";
import { addresses, link, mib } from "../format";
import { useLive } from "../live";
import { Await, Facts, InstanceState, Title, usePermission } from "../components";
import { Usage } from "../usage";
import { NodeOptions } from "./nodes";

const action = (
  path: string,
  instance: Instance,
  verb: string,
  overrides?: Partial<Action>,
): Action => ({
  verb,
  title: `${verb} ${instance.name}`,
  path: `${path}/${verb.toLowerCase().replace(" ", "")}`,
  ...overrides,
});

/** A mirrored instance can only go to its secondary node. */
const migration = (instance: Instance): Partial<Action> =>
  instance.snodes.length
    ? {}
    : {
        form: (
          <label class="wide">
            Target node{" "}
            <select name="node">
              <NodeOptions except={instance.pnode} />
            </select>
          </label>
        ),
        body: ({ node }) => ({ target_node: node || undefined }),
      };

export function InstancePage({ name }: { name: string }) {
  const path = `instances/${encodeURIComponent(name)}`;
  const loaded = useLive<Instance>(path, ["instance", "node", "job"]);
  const [mayOperate, mayWrite] = [
    usePermission("instances", "operate"),
    usePermission("cluster", "write"),
  ];
  const canReadNodes = usePermission("cluster", "read");
  const { button, dialog } = useAction();
  const node = (name: string) => (canReadNodes ? <a href={link("nodes", name)}>{name}</a> : name);
  const buttons = (instance: Instance) => {
    const isRunning = instance.status === "running" || instance.status === "ERROR_up";
    const warning = "Everything that runs in the guest is interrupted.";
    return [
      !isRunning && button(action(path, instance, "Start"), true),
      instance.status !== "ADMIN_down" && button(action(path, instance, "Stop", { warning })),
      isRunning &&
        button(
          action(path, instance, "Reboot", { warning, body: () => ({ reboot_type: "hard" }) }),
        ),
      mayWrite &&
        button(action(path, instance, isRunning ? "Migrate" : "Fail over", migration(instance))),
      isRunning && (
        <a class="button" href={link("instances", name, "serial")}>
          Serial console
        </a>
      ),
      isRunning && (
        <a class="button" href={link("instances", name, "display")}>
          Display
        </a>
      ),
    ];
  };
  const facts = (instance: Instance) => ({
    State: (
      <span role="status">
        <InstanceState status={instance.status} />
      </span>
    ),
    Node: node(instance.pnode),
    "Secondary node": instance.snodes.length > 0 && instance.snodes.map(node),
    "Node group": instance["pnode.group"],
    "Operating system": instance.os,
    Hypervisor: instance.hypervisor,
    CPUs: instance["be/vcpus"],
    Memory: mib(instance["be/maxmem"]),
    Disks: [instance.disk_template, ...instance["disk.sizes"].map(mib), instance.disk_health]
      .filter(Boolean)
      .join(", "),
    Addresses: [...addresses(instance), ...instance["nic.macs"]].join(", "),
    Tags: instance.tags.join(", "),
    Protected: instance.settings.protected ?? "no",
    Notes: instance.settings.notes && <span class="notes">{instance.settings.notes}</span>,
    UUID: instance.uuid,
  });
  return (
    <>
      <Title text={name}>{loaded.value && mayOperate && buttons(loaded.value)}</Title>
      {dialog}
      <Await loaded={loaded}>
        {(instance) => (
          <>
            <Facts facts={facts(instance)} />
            <Usage path={path} />
          </>
        )}
      </Await>
    </>
  );
}
