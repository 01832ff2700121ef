import { useEffect, useState } from "react";
import { useFormContext } from "react-hook-form";
import { renderSVG } from "uqr";
import { type FormProps, action } from "../../actions/action";
import { ActionButton } from "../../actions/host";
import { call } from "../../api/client";
import { type Loaded, useApi } from "../../api/queries";
import type { NewSecondFactor, TotpSecret } from "../../api/types";
import { Copyable } from "../../components/copy";
import { Section } from "../../components/layout";
import { Await } from "../../components/loading";

export function SecondFactor() {
  const loaded = useApi("get_second_factor", {});
  const controls = loaded.data && <ActionButton action={loaded.data.is_enabled ? remove : add} />;
  return (
    <Section title="Second factor" controls={controls}>
      <Await loaded={loaded}>
        {({ is_enabled, n_recovery_codes }) => (
          <p>
            {is_enabled
              ? `A login needs a code from your app. Recovery codes left: ${n_recovery_codes}.`
              : "Your password alone is enough to log in."}
          </p>
        )}
      </Await>
    </Section>
  );
}

const add = action("add_second_factor", {
  verb: "Add a second factor",
  title: "Add a second factor",
  Form: EnrolmentForm,
  warning: "Your other sessions end. Programs that use your password will need a token.",
  outcome: (_, { recovery_codes }) => (
    <>
      <p className="notice" role="status">
        Save these recovery codes now. They are never shown again. Each replaces your app for one
        login.
      </p>
      <ul aria-label="Recovery codes">
        {recovery_codes.map((code) => (
          <li key={code}>
            <code>{code}</code>
          </li>
        ))}
      </ul>
      <p>
        <a
          className="button"
          download="gantry-recovery-codes.txt"
          href={`data:text/plain,${recovery_codes.join("%0A")}%0A`}
        >
          Download the codes
        </a>
      </p>
    </>
  ),
});

function EnrolmentForm({ Field }: FormProps<NewSecondFactor>) {
  const { setValue } = useFormContext<NewSecondFactor>();
  // Not a query, because a reload would replace the secret that the user has scanned.
  const [generated, setGenerated] = useState<Loaded<TotpSecret>>({ error: null });
  useEffect(() => {
    call("generate_totp_secret", {}).then(
      (data) => {
        setValue("secret", data.secret);
        setGenerated({ data, error: null });
      },
      (error) => setGenerated({ error }),
    );
  }, []);

  return (
    <>
      <div className="wide">
        <Await loaded={generated}>
          {({ secret, uri }) => (
            <>
              <p>Scan this with an authenticator app, or enter the secret below it.</p>
              <img
                src={`data:image/svg+xml,${encodeURIComponent(renderSVG(uri, { border: 4 }))}`}
                alt="QR code of the secret"
                className="qr-code"
              />
              <p>
                <Copyable text={secret} />
              </p>
            </>
          )}
        </Await>
      </div>
      <Field.Text name="code" label="Code from the app" required />
      <Field.Text name="password" label="Your password" password="current" required />
    </>
  );
}

const remove = action("remove_second_factor", {
  verb: "Remove the second factor",
  title: "Remove your second factor",
  Form: ({ Field }) => (
    <>
      <Field.Text name="code" label="Code from the app, or a recovery code" required />
      <Field.Text name="password" label="Your password" password="current" required />
    </>
  ),
  warning: "All your sessions end, and your password alone is enough to log in again.",
});
