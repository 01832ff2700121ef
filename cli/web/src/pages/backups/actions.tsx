import { type FormProps, action } from "../../actions/action";
import { useApi } from "../../api/queries";
import type { Backup, RepositoryChoice } from "../../api/types";
import { dateTime, link } from "../../format";
import { optional, useNames, useTargetNodes } from "../../forms/options";
import { type Targets, applyTo } from "../instances/targets";

function ChooseRepository({ Field }: FormProps<RepositoryChoice>) {
  const names = useNames("list_repositories");
  const hint = names?.length === 0 && <a href={link("backups")}>Add a repository first.</a>;
  return <Field.Select name="repository" label="Repository" options={names} hint={hint} wide />;
}

export const backUp = (targets: Targets) =>
  action("create_backup", { ...applyTo(targets, "Back up"), Form: ChooseRepository });

export const drill = (name: string) =>
  action("drill_backup", {
    ...applyTo(name, "Run a drill", "Drill the latest backup of"),
    Form: (props) => (
      <>
        <p className="wide">
          A drill tests the backup by booting it in a temporary instance without a network.
        </p>
        <ChooseRepository {...props} />
        <props.Field.Text
          name="pattern"
          label="Console text after booting"
          placeholder="The repository's setting"
          hint="A regular expression, such as “login:”. Without any, the guest agent must answer."
          wide
        />
      </>
    ),
  });

export const restore = (name: string, backup: Backup) =>
  action("restore_instance", {
    ...applyTo(name, "Restore"),
    values: { backup: backup.id, repository: backup.repository },
    warning: `All disks are overwritten with their content of ${dateTime(backup.created)}.`,
    confirmation: name,
  });

export const restoreAsNew = (instance: string, backup: Backup) =>
  action("restore_as_new", {
    verb: "Restore as new",
    title: `Create an instance from a backup of ${instance}`,
    path: { repository_name: backup.repository, backup_id: backup.id },
    values: { instance, new_addresses: true },
    Form: ({ Field }) => (
      <>
        <Field.Text name="name" label="Name" required />
        <Field.Select
          name="project"
          label="Project"
          options={optional("None", useNames("list_projects"))}
          hint={`The backup was made in ${backup.project ? `project ${backup.project}` : "no project"}.`}
        />
        <Field.Select
          name="node"
          label="Node"
          options={optional("Let Gantry choose", useTargetNodes())}
        />
        <Field.Select
          name="disk_template"
          label="Disk template"
          options={optional("The default", useApi("get_cluster", {}).data?.disk_templates)}
        />
        <Field.Check
          name="new_addresses"
          label="Give it new MAC and IP addresses"
          hint="It needs them if the original still exists."
        />
      </>
    ),
    destination: ({ name }) => link("instances", name),
  });

export const toggleProtection = ({ repository, id, created, is_protected }: Backup) =>
  action("update_backup", {
    verb: is_protected ? "Unprotect" : "Protect",
    title: `${is_protected ? "Unprotect" : "Protect"} the backup of ${dateTime(created)}`,
    path: { repository_name: repository, backup_id: id },
    values: { is_protected: !is_protected },
    warning: is_protected
      ? "The next prune removes it, unless a rule keeps it."
      : "It will neither expire nor be deleted.",
  });

export const deleteBackup = (backup: Backup) =>
  action("delete_backup", {
    verb: "Delete",
    title: `Delete the backup of ${dateTime(backup.created)}`,
    path: { repository_name: backup.repository, backup_id: backup.id },
    warning: "This cannot be undone. The other backups stay complete.",
    confirmation: backup.instance ?? "delete",
  });

export const prune = (repository_name: string) =>
  action("prune_repository", {
    verb: "Prune",
    title: `Prune ${repository_name}`,
    path: { repository_name },
    warning: "The backups that the retention does not keep are deleted.",
    confirmation: repository_name,
  });
