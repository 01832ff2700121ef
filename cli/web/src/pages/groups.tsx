import { Plus } from "lucide-react";
import { action } from "../actions/action";
import { AdminButton } from "../actions/host";
import { ActionMenu } from "../actions/menu";
import { useApi } from "../api/queries";
import type { Allocation, Group } from "../api/types";
import { Facts, Section, Title } from "../components/layout";
import { Await } from "../components/loading";
import { Tags } from "../components/status";
import { type Column, Table } from "../components/table";
import { count, link } from "../format";
import { useNames } from "../forms/options";
import { useClusterRight } from "../session";
import { NodeTable } from "./nodes/table";

const ALLOCATIONS: Record<Allocation, string> = {
  preferred: "Placed here",
  last_resort: "Placed here if nowhere else has room",
  unallocable: "Placed here only by hand",
};

const COLUMNS: Column<Group>[] = [
  {
    title: "Name",
    value: (group) => group.name,
    cell: ({ name }) => <a href={link("groups", name)}>{name}</a>,
  },
  {
    title: "Nodes",
    phone: "beside-name",
    value: (group) => group.nodes.length,
    cell: (group) => count(group.nodes.length, "node"),
  },
  { title: "New instances", cell: (group) => ALLOCATIONS[group.allocation] },
  { title: "Tags", phone: "hidden", cell: (group) => <Tags tags={group.tags} /> },
];

export function Groups() {
  const menu = (group: Group) => <ActionMenu rowName={group.name} actions={actionsOf(group)} />;
  const mayWrite = useClusterRight("write");
  return (
    <>
      <Title text="Node groups">
        <AdminButton action={create} isMain />
      </Title>
      <p className="quiet">
        The nodes of a group share their networks and storage. Guests migrate and fail over within
        their group.
      </p>
      <Await loaded={useApi("list_groups", {})}>
        {({ items }) => (
          <Table
            name="Node groups"
            rows={items}
            rowId={(group) => group.name}
            columns={COLUMNS}
            controls={mayWrite ? menu : undefined}
          />
        )}
      </Await>
    </>
  );
}

export function GroupPage({ name }: { name: string }) {
  const loaded = useApi("get_group", { path: { group_name: name } });
  const actions = loaded.data ? actionsOf(loaded.data) : [];
  return (
    <>
      <Title text={name}>
        {actions.map((action) => action && <AdminButton key={action.verb} action={action} />)}
        <a className="button" href={link("balance", name)}>
          Propose moves
        </a>
      </Title>
      <Await loaded={loaded}>
        {({ allocation, tags, uuid }) => (
          <>
            <Facts
              facts={{
                "New instances": ALLOCATIONS[allocation],
                Tags: tags.length > 0 && <Tags tags={tags} />,
                UUID: uuid,
              }}
            />
            <Section title="Nodes">
              <NodeTable group={name} />
            </Section>
          </>
        )}
      </Await>
    </>
  );
}

const actionsOf = (group: Group) => [
  addNodes(group),
  change(group),
  !group.nodes.length && remove(group),
];

const create = action("create_group", {
  verb: "Create a group",
  Icon: Plus,
  title: "Create a node group",
  isRoutine: true,
  Form: ({ Field }) => (
    <>
      <Field.Text name="name" label="Name" required />
      <Field.Select name="allocation" label="New instances" options={Object.entries(ALLOCATIONS)} />
    </>
  ),
});

const change = ({ name, allocation }: Group) =>
  action("update_group", {
    verb: "Change",
    title: `Change the group ${name}`,
    path: { group_name: name },
    values: { allocation },
    isRoutine: true,
    Form: ({ Field }) => (
      <Field.Select
        name="allocation"
        label="New instances"
        options={Object.entries(ALLOCATIONS)}
        wide
      />
    ),
  });

const addNodes = ({ name, nodes }: Group) =>
  action("update_group", {
    verb: "Add nodes",
    title: `Move nodes into the group ${name}`,
    path: { group_name: name },
    consequence: "Their guests keep running, and from then on move within this group.",
    Form({ Field }) {
      const others = useNames("list_nodes")?.filter((node) => !nodes.includes(node));
      return <Field.Checks name="add_nodes" label="Nodes" options={others} />;
    },
  });

const remove = ({ name }: Group) =>
  action("delete_group", {
    verb: "Delete",
    title: `Delete the group ${name}`,
    path: { group_name: name },
    destination: () => link("groups"),
  });
