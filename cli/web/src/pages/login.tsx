import { useState } from "preact/hooks";
import { type Session, post } from "../api";
import { Problem } from "../components";

/** Returns why a login at the provider failed. The URL has only a code, never the text. */
function failure(): string | undefined {
  const code = new URLSearchParams(location.search).get("failed");
  if (!code) return undefined;
  return code === "forbidden"
    ? "The provider knows you, but you have no rights here. Ask an administrator to add you."
    : "The login at the provider has failed. The gateway's log has the reason.";
}

export function Login({
  hasOidc,
  onLogin,
}: {
  hasOidc: boolean;
  onLogin: (session: Session) => void;
}) {
  const [error, setError] = useState(failure);
  const submit = (event: Event) => {
    event.preventDefault();
    setError(undefined);
    const body = Object.fromEntries(new FormData(event.target as HTMLFormElement));
    post<Session>("session", body).then(onLogin, (error) => setError(error.message));
  };
  return (
    <main class="login">
      <form class="card" onSubmit={submit}>
        <h1>
          <img src="icon.svg" alt="" /> Log in to Gantry
        </h1>
        <label>
          User{" "}
          <input name="user" autocomplete="username" autocapitalize="none" required ref={focus} />
        </label>
        <label>
          Password{" "}
          <input name="password" type="password" autocomplete="current-password" required />
        </label>
        <Problem text={error} />
        <button class="main">Log in</button>
        {hasOidc && (
          <a class="button" href="/3/oidc/start">
            Log in with single sign-on
          </a>
        )}
      </form>
    </main>
  );
}

const focus = (input: HTMLInputElement | null) => input?.focus();
