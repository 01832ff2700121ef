import { useState } from "react";
import { action } from "../../actions/action";
import { ActionButton, AdminButton } from "../../actions/host";
import type { Instance, Parameter } from "../../api/types";
import { Empty, Facts, Section } from "../../components/layout";
import { WithCode } from "../../components/loading";
import { Badge } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { dateTime } from "../../format";
import type { Fields } from "../../forms/fields";
import { useNames } from "../../forms/options";
import { allows } from "../../session";
import { applyTo } from "../instances/targets";
import { ParameterField, SUBJECT_ORDER, mayChange, subjectOf } from "./parameters";

const KINDS = {
  settings: "Instance",
  backend_parameters: "Backend",
  os_parameters: "OS",
  hypervisor_parameters: "Hypervisor",
};

type Kind = keyof typeof KINDS;
type Setting = Parameter & { kind: Kind };

const COLUMNS: Column<Setting>[] = [
  { title: "Parameter", cell: (row) => row.name },
  {
    title: "Value",
    phone: "beside-name",
    cell: ({ value, is_default }) => (
      <>
        {value ? <code className="notes">{value}</code> : <span className="quiet">not set</span>}{" "}
        {!is_default && <Badge tone="busy">set here</Badge>}
      </>
    ),
  },
  {
    title: "Meaning",
    phone: "untitled",
    cell: ({ description }) => (
      <span className="quiet">
        <WithCode text={description} />
      </span>
    ),
  },
];

export function Settings({ instance }: { instance: Instance }) {
  const [search, setSearch] = useState("");
  const mayManage = allows(instance.right, "manage");
  const wanted = search.trim().toLowerCase();
  const rows = settingsOf(instance).filter(
    ({ name, description }) =>
      name.includes(wanted.replaceAll(" ", "_")) || description.toLowerCase().includes(wanted),
  );
  const subject = (row: Setting) =>
    row.kind === "os_parameters" ? "Operating system" : subjectOf(row.name);
  const subjects = SUBJECT_ORDER.filter((title) => rows.some((row) => subject(row) === title));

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
        {subjects.map((title) => (
          <section key={title} className="parameters">
            <h3>{title}</h3>
            <Table
              name={title}
              rows={rows.filter((row) => subject(row) === title)}
              columns={COLUMNS}
              controls={(row) =>
                mayChange(instance, row) && (
                  <ActionButton action={changeParameter(instance.name, row)} />
                )
              }
            />
          </section>
        ))}
        {!rows.length && <Empty>No parameter matches.</Empty>}
      </Section>
    </>
  );
}

function settingsOf(instance: Instance): Setting[] {
  const settings = (Object.keys(KINDS) as Kind[]).flatMap((kind) => {
    const values = kind === "os_parameters" ? instance[kind] : instance[`all_${kind}`];
    if (Array.isArray(values)) return values.map((parameter) => ({ ...parameter, kind }));
    return Object.entries(values).map(([name, value]) => ({
      name,
      value,
      is_default: false,
      description: "",
      choices: [],
      kind,
    }));
  });
  return settings.sort((a, b) => Number(a.is_default) - Number(b.is_default));
}

function changeParameter(instance: string, setting: Setting) {
  const { kind, name, value } = setting;
  return action("update_instance", {
    ...applyTo(instance, "Change", "Change a parameter of"),
    values: { [kind]: { [name]: value } },
    Form: ({ Field }) => (
      <ParameterField
        Field={Field as Fields<string>}
        parameter={setting}
        label={name}
        name={`${kind}.${name}`}
      />
    ),
  });
}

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
    isRoutine: !instance.protected,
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
