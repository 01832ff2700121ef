import { action } from "../../actions/action";
import { ActionButton } from "../../actions/host";
import type { PasswordChange } from "../../api/types";
import { Empty, Facts, Section, Title } from "../../components/layout";
import { useSession } from "../../session";
import { SecondFactor } from "./second-factor";
import { Tokens, createToken } from "./tokens";

export function Account() {
  const { user, cluster, instances, has_account } = useSession();
  return (
    <>
      <Title text="Account">{has_account && <ActionButton action={changePassword} />}</Title>
      <Facts
        facts={{
          User: user,
          "Right for the cluster": cluster ?? "none",
          "Highest right for instances": instances ?? "none",
        }}
      />
      {has_account && <SecondFactor />}
      <Section
        title="Your tokens"
        controls={has_account && <ActionButton action={createToken()} />}
      >
        {has_account ? (
          <Tokens user={user} />
        ) : (
          <Empty>
            Your login comes from the gateway's users file or from single sign-on, so you cannot
            create tokens, change your password or add a second factor here.
          </Empty>
        )}
      </Section>
    </>
  );
}

const changePassword = action("change_password", {
  verb: "Change the password",
  title: "Change your password",
  body({ repeated, ...change }: PasswordChange & { repeated: string }) {
    if (repeated !== change.new_password) throw new Error("The two new passwords differ.");
    return change;
  },
  Form: ({ Field }) => (
    <>
      <Field.Text name="old_password" label="Current password" password="current" required wide />
      <Field.Text
        name="new_password"
        label="New password"
        password="new"
        hint="At least 8 characters."
        required
      />
      <Field.Text name="repeated" label="New password again" password="new" required />
    </>
  ),
  warning: "All your sessions end, so you have to log in again.",
});
