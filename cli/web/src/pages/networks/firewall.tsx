import { type Path, useFieldArray } from "react-hook-form";
import { action } from "../../actions/action";
import { AdminButton } from "../../actions/host";
import { useApi } from "../../api/queries";
import type { Rule, RuleSet, RuleSetPatch } from "../../api/types";
import { Section } from "../../components/layout";
import { Await } from "../../components/loading";
import { type Column, Table } from "../../components/table";
import { capitalize } from "../../format";
import type { Fields } from "../../forms/fields";

const DIRECTIONS = { in: "incoming", out: "outgoing" };
const NEW_RULE: Rule = {
  direction: "in",
  action: "accept",
  protocol: "tcp",
  ports: null,
  peer: null,
};

const COLUMNS: Column<RuleSet>[] = [
  { title: "Rule set", value: (set) => set.name },
  {
    title: "Rules",
    phone: "untitled",
    cell: ({ rules }) => rules.map((rule, index) => <div key={index}>{describe(rule)}</div>),
  },
];

export const Firewall = () => (
  <Section title="Firewall" controls={<AdminButton action={create} />}>
    <p className="quiet">
      A rule set applies to the networks and interfaces that name it. The first matching rule
      decides; other incoming connections are dropped.
    </p>
    <Await loaded={useApi("list_rule_sets", {})}>
      {({ items }) => (
        <Table
          name="Rule sets"
          rows={items}
          columns={COLUMNS}
          controls={(set) => (
            <>
              <AdminButton action={change(set)} />
              <AdminButton action={remove(set.name)} />
            </>
          )}
        />
      )}
    </Await>
  </Section>
);

function describe({ action, direction, protocol, ports, peer }: Rule): string {
  const parts = [
    capitalize(action),
    DIRECTIONS[direction],
    protocol?.toUpperCase() ?? "traffic",
    ports && `on port ${ports}`,
    peer && `${direction === "in" ? "from" : "to"} ${peer}`,
  ];
  return parts.filter(Boolean).join(" ");
}

function Rules({ Field }: { Field: Fields<Path<RuleSetPatch>> }) {
  const { fields, append, remove, swap } = useFieldArray<RuleSetPatch>({ name: "rules" });
  return (
    <>
      {fields.map(({ id }, index) => (
        <fieldset key={id} className="card fields narrow wide">
          <legend>Rule {index + 1}</legend>
          <Field.Select
            name={`rules.${index}.action`}
            label="Action"
            options={["accept", "drop"]}
          />
          <Field.Select
            name={`rules.${index}.direction`}
            label="Direction"
            options={Object.entries(DIRECTIONS)}
          />
          <Field.Text name={`rules.${index}.protocol`} label="Protocol" placeholder="Any" />
          <Field.Text name={`rules.${index}.ports`} label="Ports" placeholder="Any" />
          <Field.Text name={`rules.${index}.peer`} label="Peer subnet" wide placeholder="Any" />
          <div className="controls wide">
            {index > 0 && (
              <button type="button" onClick={() => swap(index, index - 1)}>
                Move up
              </button>
            )}
            <button type="button" onClick={() => remove(index)}>
              Remove
            </button>
          </div>
        </fieldset>
      ))}
      <div className="wide">
        <button type="button" onClick={() => append(NEW_RULE)}>
          Add a rule
        </button>
      </div>
    </>
  );
}

const create = action("create_rule_set", {
  verb: "Create a rule set",
  title: "Create a firewall rule set",
  values: { rules: [NEW_RULE] },
  Form: ({ Field }) => (
    <>
      <Field.Text name="name" label="Name" required wide />
      <Rules Field={Field} />
    </>
  ),
});

const change = ({ name, rules }: RuleSet) =>
  action("update_rule_set", {
    verb: "Change",
    title: `Change the rule set ${name}`,
    path: { rule_set_name: name },
    values: { rules },
    Form: Rules,
    warning: "The new rules apply to running guests at once.",
  });

const remove = (rule_set_name: string) =>
  action("delete_rule_set", {
    verb: "Remove",
    title: `Remove the rule set ${rule_set_name}`,
    path: { rule_set_name },
  });
