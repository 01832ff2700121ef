import { action } from "../../actions/action";
import { ActionButton } from "../../actions/host";
import { useApi } from "../../api/queries";
import type { Right, Token } from "../../api/types";
import { Copyable } from "../../components/copy";
import { Await } from "../../components/loading";
import { Badge } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { dateTime } from "../../format";
import { optional, useNames } from "../../forms/options";
import { allows, useSession } from "../../session";
import { rightOptions } from "./rights";

const TOKEN_RIGHTS: Right[] = ["read", "operate", "manage", "write"];

const COLUMNS: Column<Token>[] = [
  { title: "Purpose", value: (token) => token.description },
  { title: "User", value: (token) => token.user },
  { title: "Right", value: (token) => token.right },
  { title: "Project", value: (token) => token.project },
  {
    title: "Expires",
    value: (token) => token.expires,
    cell: ({ expires }) =>
      Date.parse(expires) < Date.now() ? <Badge tone="plain">expired</Badge> : dateTime(expires),
  },
];

export const Tokens = ({ user }: { user?: string | null }) => (
  <Await loaded={useApi("list_tokens", {})}>
    {({ items }) => (
      <Table
        name="Tokens"
        rows={items.filter((token) => !user || token.user === user)}
        columns={COLUMNS}
        controls={(token) => <ActionButton action={revoke(token)} />}
      />
    )}
  </Await>
);

export const createToken = (user?: string) =>
  action("create_token", {
    verb: "Create a token",
    title: user ? `Create a token for ${user}` : "Create a token",
    values: { user, valid_days: 90 },
    Form({ Field }) {
      const highest = useSession().instances;
      return (
        <>
          <Field.Text name="description" label="Purpose" required />
          <Field.Amount name="valid_days" label="Valid for days" required />
          <Field.Select
            name="right"
            label="Right"
            options={rightOptions(TOKEN_RIGHTS.filter((right) => allows(highest, right)))}
            hint="It never has more rights than its user."
          />
          <Field.Select
            name="project"
            label="Project"
            options={optional("Not limited to one", useNames("list_projects"))}
          />
        </>
      );
    },
    outcome: (_, { secret }) => (
      <>
        <p className="notice" role="status">
          Copy the token now. It is never shown again.
        </p>
        <p>
          <Copyable text={secret} />
        </p>
        <p className="quiet">Programs send it in the header “Authorization: Bearer TOKEN”.</p>
      </>
    ),
  });

const revoke = ({ id, description }: Token) =>
  action("revoke_token", {
    verb: "Revoke",
    title: `Revoke the token “${description}”`,
    path: { token_id: id },
    warning: "Programs that use it lose their access.",
  });
