// The parameters of an instance. The gateway describes each, from its declaration.
import type { Instance, Parameter } from "../../api/types";
import { WithCode } from "../../components/loading";
import type { Fields } from "../../forms/fields";
import { allows } from "../../session";

/** A parameter is under the first subject that matches its name, so that a new one needs no entry. */
const SUBJECTS: [string, RegExp][] = [
  ["Snapshots and start", /^(snapshot|start)_/],
  ["Rate limits", /^limit_/],
  ["Migration and placement", /migration|failover|balance|spindle|^keep_/],
  ["PCI devices", /^pci_/],
  ["Processors and memory", /cpu|mem|numa|balloon|huge|hyperv/],
  ["Boot", /boot|firmware|kernel|initrd|root_|tpm|acpi|machine/],
  ["Disks and CDs", /disk|cdrom|floppy|scsi/],
  ["Network", /nic|net|vif/],
  ["Display and console", /vnc|spice|vga|display|keymap|serial|usb|sound|password/],
  ["Security", /security|chroot|sandbox|capab/],
];
const OTHER = "Other";

export const SUBJECT_ORDER = [...SUBJECTS.map(([subject]) => subject), "Operating system", OTHER];

export const subjectOf = (name: string) =>
  SUBJECTS.find(([, pattern]) => pattern.test(name))?.[0] ?? OTHER;

export const mayChange = (instance: Instance, { name }: Parameter) =>
  allows(instance.right, name === "boot_order" ? "manage" : "write");

export function ParameterField(props: {
  Field: Fields<string>;
  parameter: Parameter;
  label: string;
  /** The path of the value in the form, if that is not the parameter's name. */
  name?: string;
}) {
  const { Field, parameter, label, name = parameter.name } = props;
  const { choices, description, value } = parameter;
  const hint = <WithCode text={description} />;
  if (choices.length) {
    const options = [...new Set([...choices, value])].map(
      (choice) => [choice, choice || "not set"] as const,
    );
    return (
      <Field.Select
        name={name}
        label={label}
        hint={hint}
        wide
        options={[...options, ["default", "The cluster's default"]]}
      />
    );
  }
  return (
    <Field.Text
      name={name}
      label={label}
      rows={value.includes("\n") ? 8 : undefined}
      cleared=""
      wide
      hint={<>{hint} The value “default” restores the inherited one.</>}
    />
  );
}
