import { action } from "../../actions/action";
import type { Instance, Reinstallation } from "../../api/types";
import { link } from "../../format";
import { isImage, optional, useSystems, useTargetNodes } from "../../forms/options";
import { LoginFields } from "./login-fields";
import { type Targets, applyTo, describeTargets } from "./targets";

export const remove = (targets: Targets) =>
  action("delete_instance", {
    ...applyTo(targets, "Delete"),
    warning:
      "All disks and snapshots go to the bin. If the cluster has none, they are deleted at once.",
    confirmation: describeTargets(targets),
    destination: Array.isArray(targets) ? undefined : () => link("instances"),
  });

export const takeSnapshot = (targets: Targets) =>
  action("create_snapshot", {
    ...applyTo(targets, "Take a snapshot", "Take a snapshot of"),
    isRoutine: true,
    Form: ({ Field }) => (
      <>
        <Field.Text name="name" label="Name" placeholder="Automatic" wide />
        <Field.Check
          name="with_memory"
          label="Include the memory"
          hint="The guest pauses until its memory is written. This needs the right to change the cluster."
        />
      </>
    ),
  });

export const clone = ({ name, snapshots }: Instance) =>
  action("clone_instance", {
    ...applyTo(name, "Clone"),
    Form: ({ Field }) => (
      <>
        <Field.Text name="name" label="Name of the clone" required wide />
        <Field.Select
          name="snapshot"
          label="Content"
          options={optional(
            "The current disks",
            snapshots.map(({ name }) => [name, `Snapshot ${name}`]),
          )}
        />
        <Field.Select
          name="node"
          label="Node"
          options={optional("The same node", useTargetNodes())}
        />
        <Field.Check name="start" label="Start it" />
      </>
    ),
    destination: (values) => link("instances", values.name),
  });

export const makeTemplate = (name: string) =>
  action("create_template", {
    ...applyTo(name, "Make a template", "Make a template of"),
    Form: ({ Field }) => (
      <Field.Text
        name="name"
        label="Name of the image"
        hint="It gets the first disk. The instance must be stopped."
        required
        wide
      />
    ),
  });

export const rename = (name: string) =>
  action("rename_instance", {
    ...applyTo(name, "Rename"),
    values: { name },
    Form: ({ Field }) => (
      <Field.Text name="name" label="New name" hint="The instance must be stopped." required wide />
    ),
    destination: (values) => link("instances", values.name),
  });

export const reinstall = ({ name, os, project }: Instance) =>
  action("reinstall_instance", {
    ...applyTo(name, "Reinstall"),
    values: { os },
    Form: ({ Field, values }) => (
      <>
        <Field.Select
          name="os"
          label="Operating system"
          options={useSystems(project)}
          wide
          hint="The instance must be stopped. Empty fields keep their current values."
        />
        {isImage(values.os) && <LoginFields Field={Field} />}
      </>
    ),
    body: ({ os, login }: Reinstallation) => ({ os, login: isImage(os) ? login : undefined }),
    warning: "Everything on the first disk is overwritten.",
    confirmation: name,
  });
