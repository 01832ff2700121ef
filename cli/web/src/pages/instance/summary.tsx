import { action } from "../../actions/action";
import { InPlace } from "../../actions/in-place";
import type { Instance } from "../../api/types";
import { Copyable } from "../../components/copy";
import { Facts } from "../../components/layout";
import { Tags } from "../../components/status";
import { Usage } from "../../components/usage";
import { capitalize, count, dateTime, link, mib, osName } from "../../format";
import { allows, useClusterRight } from "../../session";
import { applyTo } from "../instances/targets";
import { Screen } from "./screen";

export function Summary({ instance }: { instance: Instance }) {
  const canReadNodes = useClusterRight("read");
  const mayWrite = useClusterRight("write");
  const node = (name: string) => (canReadNodes ? <a href={link("nodes", name)}>{name}</a> : name);
  const { addresses, disk_mib, notes, project, tags } = instance;
  const facts = {
    "Operating system": instance.os ? osName(instance.os) : "not installed by Gantry",
    Addresses: addresses.length ? (
      <span className="row">
        {addresses.map((address) => (
          <Copyable key={address} text={address} />
        ))}
      </span>
    ) : (
      "none from Gantry"
    ),
    Size: `${count(instance.vcpus, "CPU")}, ${mib(instance.memory_mib)} of memory`,
    Disks: disk_mib ? `${mib(disk_mib)}, ${instance.disk_template}` : "none",
    Node: node(instance.node),
    "Secondary node": instance.secondary_node && node(instance.secondary_node),
    Replica: instance.replica && (
      <>
        {node(instance.replica.node)},{" "}
        {instance.replica.is_current
          ? "has all data"
          : dateTime(instance.replica.as_of) || "incomplete"}
      </>
    ),
    Project: project && <a href={link("projects", project)}>{project}</a>,
    "Last backup": dateTime(instance.last_backup) || "never",
    "Last drill": dateTime(instance.last_drill),
    Tags: (
      <InPlace
        label="Tags"
        text={tags.join(" ")}
        hint="Separated by spaces."
        save={mayWrite ? (text) => setTags(instance, text) : undefined}
      >
        <Tags tags={tags} />
      </InPlace>
    ),
    Notes: (
      <InPlace
        label="Notes"
        text={notes}
        rows={4}
        hint="Everyone who may see the instance can read them."
        save={allows(instance.right, "manage") ? (text) => setNotes(instance, text) : undefined}
      >
        <span className="notes">{notes}</span>
      </InPlace>
    ),
  };
  return (
    <>
      <section className="section split" aria-label="Summary">
        <Facts facts={facts} asRows />
        <Screen instance={instance} />
      </section>
      <Usage kind="instance" name={instance.name} />
    </>
  );
}

export function PendingChanges({ instance }: { instance: Instance }) {
  if (!instance.pending_changes.length) return null;
  return (
    <div className="notice">
      <b>Pending changes.</b> They take effect when you reboot the instance here, not from inside
      the guest.
      <ul className="steps">
        {instance.pending_changes.map(({ name, text }) => (
          <li key={name}>{capitalize(text)}</li>
        ))}
      </ul>
    </div>
  );
}

const setNotes = ({ name }: Instance, notes: string) =>
  action("update_instance", { ...applyTo(name, "Save the notes of"), values: { notes } });

function setTags({ name, tags }: Instance, text: string) {
  const wanted = text.split(/[\s,]+/).filter(Boolean);
  return action("update_instance", {
    ...applyTo(name, "Save the tags of"),
    values: {
      add_tags: wanted.filter((tag) => !tags.includes(tag)),
      remove_tags: tags.filter((tag) => !wanted.includes(tag)),
    },
  });
}
