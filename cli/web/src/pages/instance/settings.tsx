import { useState } from "react";
import { action } from "../../actions/action";
import { ActionButton, AdminButton } from "../../actions/host";
import type { Instance, Parameter } from "../../api/types";
import { Facts, Section } from "../../components/layout";
import { Badge } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { dateTime } from "../../format";
import { useNames } from "../../forms/options";
import { allows } from "../../session";
import { applyTo } from "../instances/targets";

const KINDS = {
  settings: "Instance",
  backend_parameters: "Backend",
  os_parameters: "OS",
  hypervisor_parameters: "Hypervisor",
};

type Kind = keyof typeof KINDS;
type Setting = Parameter & { kind: Kind };

const COLUMNS: Column<Setting>[] = [
  { title: "Parameter", value: (row) => row.name },
  { title: "Value", phone: "untitled", cell: (row) => <code className="notes">{row.value}</code> },
  { title: "Kind", phone: "hidden", value: (row) => KINDS[row.kind] },
  {
    title: "Source",
    phone: "beside-name",
    cell: (row) =>
      row.is_default ? <span className="quiet">default</span> : <Badge tone="busy">set here</Badge>,
  },
];

export function Settings({ instance }: { instance: Instance }) {
  const [search, setSearch] = useState("");
  const mayManage = allows(instance.right, "manage");
  const mayChange = ({ name }: Setting) =>
    allows(instance.right, name === "boot_order" ? "manage" : "write");
  const rows = settingsOf(instance).filter(({ name }) =>
    name.includes(search.trim().toLowerCase().replaceAll(" ", "_")),
  );

  return (
    <>
      <Section
        title="General"
        controls={
          <>
            {mayManage && <ActionButton action={toggleProtection(instance)} />}
            <AdminButton action={changeProject(instance)} />
          </>
        }
      >
        <Facts
          facts={{
            "Protected against deletion": instance.protected ? "yes" : "no",
            Project: instance.project ?? "none",
            "Node group": instance.group,
            Created: dateTime(instance.created),
            Changed: dateTime(instance.modified),
            UUID: instance.uuid,
          }}
        />
      </Section>
      <Section title="Parameters" controls={<AdminButton action={addParameter(instance.name)} />}>
        <search className="row">
          <input
            type="search"
            aria-label="Search parameters"
            placeholder="Search parameters"
            onChange={({ target }) => setSearch(target.value)}
          />
        </search>
        <Table
          name="Parameters"
          rows={rows}
          columns={COLUMNS}
          empty="No parameter matches."
          controls={(row) =>
            mayChange(row) && <ActionButton action={changeParameter(instance.name, row)} />
          }
        />
      </Section>
    </>
  );
}

function settingsOf(instance: Instance): Setting[] {
  const settings = (Object.keys(KINDS) as Kind[]).flatMap((kind) => {
    const values = instance[kind];
    if (Array.isArray(values)) return values.map((parameter) => ({ ...parameter, kind }));
    return Object.entries(values).map(([name, value]) => ({
      name,
      value,
      is_default: false,
      kind,
    }));
  });
  return settings.sort((a, b) => Number(a.is_default) - Number(b.is_default));
}

const changeParameter = (instance: string, { kind, name, value }: Setting) =>
  action("update_instance", {
    ...applyTo(instance, "Change", "Change a parameter of"),
    values: { [kind]: { [name]: value } },
    Form: ({ Field }) => (
      <Field.Text
        name={`${kind}.${name}`}
        label={name}
        rows={value.includes("\n") ? 8 : undefined}
        cleared=""
        wide
        hint="The value “default” restores the inherited one."
      />
    ),
  });

const addParameter = (instance: string) =>
  action("update_instance", {
    ...applyTo(instance, "Set a parameter", "Set a parameter of"),
    Form: ({ Field }) => (
      <>
        <Field.Select name="kind" label="Kind" options={Object.entries(KINDS)} />
        <Field.Text
          name="name"
          label="Name"
          hint="Such as start_order or snapshot_schedule."
          required
        />
        <Field.Text name="value" label="Value" required wide />
      </>
    ),
    body: ({ kind, name, value }: Setting) => ({ [kind]: { [name]: value } }),
  });

const toggleProtection = (instance: Instance) =>
  action("update_instance", {
    ...applyTo(instance.name, instance.protected ? "Unprotect" : "Protect"),
    values: { protected: !instance.protected },
  });

const changeProject = ({ name, project }: Instance) =>
  action("update_instance", {
    ...applyTo(name, "Change the project", "Change the project of"),
    values: { project },
    Form({ Field }) {
      const projects = useNames("list_projects");
      return (
        <Field.Select
          name="project"
          label="Project"
          options={projects && [...projects, ["", "None"]]}
          wide
        />
      );
    },
  });
