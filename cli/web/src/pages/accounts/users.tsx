import { action } from "../../actions/action";
import { AdminButton } from "../../actions/host";
import { useApi } from "../../api/queries";
import type { User, UserPatch } from "../../api/types";
import { Section, Title } from "../../components/layout";
import { Await } from "../../components/loading";
import { type Column, Table } from "../../components/table";
import { commas } from "../../format";
import { optional } from "../../forms/options";
import { rightOptions } from "./rights";
import { Tokens, createToken } from "./tokens";

const CLUSTER_RIGHTS = optional(
  "None: only the user's projects",
  rightOptions(["list", "read", "operate", "write"]),
);

const usesProvider = (user: User) => user.name.startsWith("oidc:");

function describeLogin(user: User) {
  if (usesProvider(user)) return "single sign-on";
  if (user.has_second_factor) return "password and code";
  return user.has_password ? "password" : "only tokens";
}

const COLUMNS: Column<User>[] = [
  { title: "Name", value: (user) => user.name },
  { title: "Cluster right", value: (user) => user.right ?? "none" },
  { title: "Projects", cell: (user) => commas(user.projects) },
  { title: "Login", value: describeLogin },
];

const controls = (user: User) => (
  <>
    {!usesProvider(user) && <AdminButton action={createToken(user.name)} />}
    <AdminButton action={change(user)} />
    {user.has_second_factor && <AdminButton action={resetSecondFactor(user.name)} />}
    <AdminButton action={remove(user.name)} />
  </>
);

export const Users = () => (
  <>
    <Title text="Users">
      <AdminButton action={add} isMain />
    </Title>
    <p className="quiet">Users in a gateway's users file are not listed here.</p>
    <Await loaded={useApi("list_users", {})}>
      {({ items }) => <Table name="Users" rows={items} columns={COLUMNS} controls={controls} />}
    </Await>
    <Section title="Tokens">
      <Tokens />
    </Section>
  </>
);

const add = action("create_user", {
  verb: "Add a user",
  title: "Add a user",
  Form: ({ Field }) => (
    <>
      <Field.Text
        name="name"
        label="Name"
        hint="oidc:NAME and oidc:@GROUP use single sign-on."
        required
      />
      <Field.Text
        name="password"
        label="Password"
        password="new"
        hint="At least 8 characters. A user without one can only use tokens."
      />
      <Field.Select
        name="right"
        label="Right for the whole cluster"
        options={CLUSTER_RIGHTS}
        wide
      />
    </>
  ),
});

const change = (user: User) =>
  action("update_user", {
    verb: "Change",
    title: `Change the user ${user.name}`,
    path: { user_name: user.name },
    body: (values: UserPatch) => ({ ...values, remove_right: !values.right }),
    values: { right: user.right },
    Form: ({ Field }) => (
      <>
        <Field.Select
          name="right"
          label="Right for the whole cluster"
          options={CLUSTER_RIGHTS}
          wide
        />
        {!usesProvider(user) && (
          <Field.Text
            name="password"
            label="New password"
            password="new"
            placeholder="Unchanged"
            hint="It ends the user's sessions, but not the tokens."
            wide
          />
        )}
      </>
    ),
  });

const resetSecondFactor = (user_name: string) =>
  action("reset_second_factor", {
    verb: "Reset the second factor",
    title: `Reset the second factor of ${user_name}`,
    path: { user_name },
    warning: "The user's sessions end, and the password alone is enough to log in again.",
  });

const remove = (user_name: string) =>
  action("delete_user", {
    verb: "Remove",
    title: `Remove the user ${user_name}`,
    path: { user_name },
    warning: "The user's sessions and tokens are no longer valid. Instances stay.",
    confirmation: user_name,
  });
