import { useApi } from "../../api/queries";
import { Copyable } from "../../components/copy";
import { isImage } from "../../forms/options";

/** Their cloud images name the default user after the distribution. */
const DISTRIBUTIONS = /debian|ubuntu|fedora|alpine|rocky|almalinux/;

export function LoginHint({ name }: { name: string }) {
  const instance = useApi("get_instance", { path: { instance_name: name } }).data;
  if (!instance || !isImage(instance.os)) return null;

  const { os, os_parameters: parameters, addresses } = instance;
  const user: string | undefined = parameters.user ?? os?.match(DISTRIBUTIONS)?.[0];
  const hasPassword = /passw/.test(parameters["user-data"] ?? "");
  const hasKeys = !!parameters["ssh-keys"];
  // An image that is a file on a node may have accounts of its own.
  if (parameters["os-image"]?.startsWith("/") && !hasPassword && !hasKeys) return null;

  const account = user ? <b>{user}</b> : "the image's default user";

  return (
    <p className="hint">
      {hasPassword ? (
        <>
          Log in as {account} with the password that was chosen for this instance. The first boot
          can take a minute; press Enter if you see no prompt.{" "}
        </>
      ) : (
        <>No password was chosen for {account}, so the console may not let you log in. </>
      )}
      {hasKeys && (
        <>
          With your SSH key: <Copyable text={`ssh ${user ?? "USER"}@${addresses[0] ?? name}`} />
        </>
      )}
    </p>
  );
}
