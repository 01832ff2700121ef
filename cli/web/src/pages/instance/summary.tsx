import { action } from "../../actions/action";
import { ActionButton, AdminButton } from "../../actions/host";
import type { Instance } from "../../api/types";
import { fieldName, valueText } from "../../components/changes";
import { Facts, Section } from "../../components/layout";
import { Usage } from "../../components/usage";
import { capitalize, commas, dateTime, link, mib, osName } from "../../format";
import { allows, useClusterRight } from "../../session";
import { applyTo } from "../instances/targets";

export function Summary({ instance }: { instance: Instance }) {
  const canReadNodes = useClusterRight("read");
  const node = (name: string) => (canReadNodes ? <a href={link("nodes", name)}>{name}</a> : name);
  const controls = (
    <>
      {allows(instance.right, "manage") && <ActionButton action={editNotes(instance)} />}
      <AdminButton action={editTags(instance)} />
    </>
  );
  return (
    <>
      <Section title="Summary" controls={controls}>
        <Facts
          facts={{
            Node: node(instance.node),
            "Secondary node": instance.secondary_node && node(instance.secondary_node),
            Project: instance.project && (
              <a href={link("projects", instance.project)}>{instance.project}</a>
            ),
            "Operating system": instance.os && osName(instance.os),
            CPUs: instance.vcpus,
            Memory: mib(instance.memory_mib),
            Disks: instance.disk_mib
              ? `${mib(instance.disk_mib)}, ${instance.disk_template}`
              : "none",
            Addresses: commas(instance.addresses),
            "Last backup": dateTime(instance.last_backup) || "never",
            "Last drill": dateTime(instance.last_drill),
            Tags: commas(instance.tags),
          }}
        />
        {instance.notes && <p className="card notes">{instance.notes}</p>}
      </Section>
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
        {instance.pending_changes.map(({ name, running, configured }) => {
          const path = name.split("/");
          return (
            <li key={name}>
              {capitalize(fieldName(path))} from {valueText(path, running)} to{" "}
              {valueText(path, configured)}
            </li>
          );
        })}
      </ul>
    </div>
  );
}

const editNotes = ({ name, notes }: Instance) =>
  action("update_instance", {
    ...applyTo(name, "Edit notes", "Edit the notes of"),
    values: { notes },
    Form: ({ Field }) => (
      <Field.Text
        name="notes"
        label="Notes"
        rows={6}
        cleared=""
        wide
        hint="Everyone who may see the instance can read them."
      />
    ),
  });

const editTags = ({ name, tags }: Instance) =>
  action("update_instance", {
    ...applyTo(name, "Edit tags", "Edit the tags of"),
    values: { add_tags: tags },
    Form: ({ Field }) => (
      <Field.List name="add_tags" label="Tags" hint="Separated by spaces." wide />
    ),
    body: ({ add_tags: wanted }: { add_tags: string[] }) => ({
      add_tags: wanted.filter((tag) => !tags.includes(tag)),
      remove_tags: tags.filter((tag) => !wanted.includes(tag)),
    }),
  });
