import type { GuestLogin } from "../../api/types";
import type { Fields } from "../../forms/fields";

export const LoginFields = ({ Field }: { Field: Fields<`login.${keyof GuestLogin}`> }) => (
  <>
    <Field.Text
      name="login.user"
      label="User in the guest"
      placeholder="The image's own, such as debian"
    />
    <Field.Text
      name="login.password"
      label="Password"
      password="new"
      hint="For the console; at least 8 characters."
    />
    <Field.List
      name="login.ssh_keys"
      label="SSH keys"
      rows={2}
      placeholder="Public keys, one per line"
      wide
    />
    <details className="wide">
      <summary>Customize with cloud-init</summary>
      <Field.Text
        name="login.user_data"
        label="User data"
        rows={5}
        placeholder="#cloud-config"
        hint="It cannot be combined with a password. Everyone who may see the instance can read it."
      />
    </details>
  </>
);
