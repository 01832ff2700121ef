import { type SyntheticEvent, useState } from "react";
import { ApiError, call, messageOf } from "../api/client";
import type { Session } from "../api/types";
import { Problem } from "../components/loading";

export function Login(props: { hasOidc: boolean; onLogin: (session: Session) => void }) {
  const [error, setError] = useState(providerFailure);
  const [needsCode, setNeedsCode] = useState(false);

  function explain(error: unknown) {
    if (error instanceof ApiError && error.code === "code_required") setNeedsCode(true);
    else setError(messageOf(error).replace(/^code: /, ""));
  }

  function submit(event: SyntheticEvent<HTMLFormElement>) {
    event.preventDefault();
    setError(undefined);
    const form = new FormData(event.currentTarget);
    const code = needsCode ? `${form.get("code")}` : undefined;
    const body = { user: `${form.get("user")}`, password: `${form.get("password")}`, code };
    call("log_in", { body }).then(props.onLogin, explain);
  }

  return (
    <main className="login">
      <form className="card" onSubmit={submit}>
        <h1>
          <img src="icon.svg" alt="" /> Log in to Gantry
        </h1>
        <label className="field">
          User
          <input
            name="user"
            onChange={() => setNeedsCode(false)}
            autoComplete="username"
            autoCapitalize="none"
            required
            autoFocus
          />
        </label>
        <label className="field">
          Password
          <input name="password" type="password" autoComplete="current-password" required />
        </label>
        {needsCode && (
          <label className="field">
            Code from your app, or a recovery code
            <input
              name="code"
              autoComplete="one-time-code"
              autoCapitalize="none"
              spellCheck={false}
              required
              autoFocus
            />
          </label>
        )}
        <Problem text={error} />
        <button className="main">Log in</button>
        {props.hasOidc && (
          <a className="button" href="/3/oidc/start">
            Log in with single sign-on
          </a>
        )}
      </form>
    </main>
  );
}

/** The URL has only a code, so that a link cannot put its own text on the page. */
function providerFailure(): string | undefined {
  const code = new URLSearchParams(location.search).get("failed");
  if (!code) return undefined;
  return code === "forbidden"
    ? "The provider knows you, but you have no rights here. Ask an administrator to add you."
    : "The login at the provider has failed. The gateway's log has the reason.";
}
