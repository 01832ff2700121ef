import { action } from "../../actions/action";
import type { NewReceiver, Receiver, ReceiverKind, ReceiverPatch } from "../../api/types";
import { FIELDS as Field } from "../../forms/fields";
import { optional } from "../../forms/options";

export const SEVERITIES = { warning: "errors and warnings", error: "only errors" };

export const addReceiver = action("create_receiver", {
  verb: "Add a receiver",
  title: "Add a receiver of notifications",
  values: { kind: "mail" },
  Form: ({ Field, values }) => (
    <>
      <Field.Text name="name" label="Name" required />
      <Field.Select name="kind" label="Kind" options={["mail", "webhook", "heartbeat"]} />
      <Settings kind={values.kind} isNew />
    </>
  ),
  body({ name, kind, settings }: NewReceiver) {
    const { severity, tags, url, signing_key, ...mail } = settings;
    const byKind = {
      mail: { severity, tags, ...mail },
      webhook: { severity, tags, url, signing_key },
      heartbeat: { url },
    };
    return { name, kind, settings: byKind[kind] };
  },
});

export const changeReceiver = ({ name, kind, severity, tags, mail_to }: Receiver) =>
  action("update_receiver", {
    verb: "Change",
    title: `Change the receiver ${name}`,
    path: { receiver_name: name },
    values: { severity, tags, mail_to },
    onlyChanges: true,
    Form: () => <Settings kind={kind} isNew={false} />,
  });

export const testReceiver = (receiver_name: string) =>
  action("test_receiver", {
    verb: "Test",
    title: `Send a test message to ${receiver_name}`,
    path: { receiver_name },
    outcome: () => <p role="status">The test message has been sent.</p>,
  });

export const removeReceiver = (receiver_name: string) =>
  action("delete_receiver", {
    verb: "Remove",
    title: `Remove the receiver ${receiver_name}`,
    path: { receiver_name },
  });

function Settings({ kind, isNew }: { kind?: ReceiverKind; isNew: boolean }) {
  const name = (key: keyof ReceiverPatch) => (isNew ? `settings.${key}` : key);
  // The gateway never returns these values.
  const hidden = (key: keyof ReceiverPatch) => ({
    name: name(key),
    placeholder: isNew ? undefined : "Unchanged",
  });
  const encryption = [
    ["starttls", "STARTTLS"],
    ["implicit", "TLS"],
    ["none", "None"],
  ] as const;
  return (
    <>
      {kind === "mail" && (
        <>
          <Field.List name={name("mail_to")} label="To" required />
          <Field.Text {...hidden("mail_from")} label="From" required={isNew} />
          <Field.Text {...hidden("smtp_server")} label="SMTP server" required={isNew} wide />
          <Field.Select
            name={name("smtp_tls")}
            label="Encryption"
            options={isNew ? encryption : optional("Unchanged", encryption)}
          />
          <Field.Amount {...hidden("smtp_port")} label="Port" />
          <Field.Text {...hidden("smtp_user")} label="SMTP user" />
          <Field.Text {...hidden("smtp_password")} label="SMTP password" password="new" />
        </>
      )}
      {kind !== "mail" && <Field.Text {...hidden("url")} label="URL" required={isNew} wide />}
      {kind === "webhook" && (
        <Field.Text
          {...hidden("signing_key")}
          label="Signing key"
          required={isNew}
          hint="In Base64, such as the output of “openssl rand -base64 32”. The receiver needs it too."
          password="new"
          wide
        />
      )}
      {kind !== "heartbeat" && (
        <>
          <Field.Select name={name("severity")} label="Gets" options={Object.entries(SEVERITIES)} />
          <Field.List
            name={name("tags")}
            label="Only objects with these tags"
            placeholder="All objects"
          />
        </>
      )}
    </>
  );
}
