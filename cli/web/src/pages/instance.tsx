import { type Action, useAction } from "../action";
import type { Instance } from "../api";
import { link, mib } from "../format";
import { useLive } from "../live";
import { Await, Facts, InstanceState, Title, useMay } from "../parts";
import { Usage } from "../usage";
import { NodeOptions } from "./nodes";

const action = (path: string, it: Instance, verb: string, more?: Partial<Action>): Action => ({
  verb,
  title: `${verb} ${it.name}`,
  path: `${path}/${verb.toLowerCase().replace(" ", "")}`,
  ...more,
});

/** A mirrored instance can only go to its secondary node. */
const migration = (it: Instance): Partial<Action> =>
  it.snodes.length
    ? {}
    : {
        form: (
          <label class="wide">
            Target node{" "}
            <select name="node">
              <NodeOptions except={it.pnode} />
            </select>
          </label>
        ),
        body: ({ node }) => ({ target_node: node || undefined }),
      };

export function InstancePage({ name }: { name: string }) {
  const path = `instances/${encodeURIComponent(name)}`;
  const loaded = useLive<Instance>(path, ["instance", "node", "job"]);
  const [mayOperate, mayWrite] = [useMay("instances", "operate"), useMay("cluster", "write")];
  const seesNodes = useMay("cluster", "read");
  const { button, dialog } = useAction();
  const node = (name: string) => (seesNodes ? <a href={link("nodes", name)}>{name}</a> : name);
  const buttons = (it: Instance) => {
    const runs = it.status === "running" || it.status === "ERROR_up";
    const warning = "Everything that runs in the guest is interrupted.";
    return [
      !runs && button(action(path, it, "Start"), true),
      it.status !== "ADMIN_down" && button(action(path, it, "Stop", { warning })),
      runs &&
        button(action(path, it, "Reboot", { warning, body: () => ({ reboot_type: "hard" }) })),
      mayWrite && button(action(path, it, runs ? "Migrate" : "Fail over", migration(it))),
      runs && (
        <a class="button" href={link("instances", name, "serial")}>
          Serial console
        </a>
      ),
      runs && (
        <a class="button" href={link("instances", name, "display")}>
          Display
        </a>
      ),
    ];
  };
  const facts = (it: Instance) => ({
    State: (
      <span role="status">
        <InstanceState status={it.status} />
      </span>
    ),
    Node: node(it.pnode),
    "Secondary node": it.snodes.length > 0 && it.snodes.map(node),
    "Node group": it["pnode.group"],
    "Operating system": it.os,
    Hypervisor: it.hypervisor,
    CPUs: it["be/vcpus"],
    Memory: mib(it["be/maxmem"]),
    Disks: [it.disk_template, ...it["disk.sizes"].map(mib), it.disk_health]
      .filter(Boolean)
      .join(", "),
    Addresses: [...it["nic.ips"], ...it["nic.macs"]].filter(Boolean).join(", "),
    Tags: it.tags.join(", "),
    UUID: it.uuid,
  });
  return (
    <>
      <Title text={name}>{loaded.value && mayOperate && buttons(loaded.value)}</Title>
      {dialog}
      <Await it={loaded}>
        {(it) => (
          <>
            <Facts of={facts(it)} />
            <Usage path={path} />
          </>
        )}
      </Await>
    </>
  );
}
