// The frame around all pages: the session, the navigation and the color scheme.
import { render } from "preact";
import { useEffect, useState } from "preact/hooks";
import { LOGGED_OUT, type Session, allows, request } from "./api";
import { useEvents } from "./live";
import { Balance } from "./pages/balance";
import { Console } from "./pages/console";
import { InstancePage } from "./pages/instance";
import { Instances } from "./pages/instances";
import { JobPage, Jobs } from "./pages/jobs";
import { Login } from "./pages/login";
import { NodePage } from "./pages/nodes";
import { Overview } from "./pages/overview";
import { Problem, SessionContext, Title } from "./components";

function page([first, name, kind]: string[], params: URLSearchParams) {
  if (first === "instances" && (kind === "serial" || kind === "display")) {
    return <Console name={name} kind={kind} />;
  }
  if (first === "instances")
    return name ? <InstancePage name={name} /> : <Instances params={params} />;
  if (first === "jobs") return name ? <JobPage id={name} /> : <Jobs />;
  if (first === "nodes" && name) return <NodePage name={name} />;
  if (first === "balance") return <Balance />;
  return first === "overview" ? <Overview /> : <Title text="This page does not exist" />;
}

/** Rejects segments such as `..`, which would direct a request to another resource. */
function splitPath(path: string): string[] {
  try {
    const parts = path.split("/").map(decodeURIComponent);
    return parts.some((part) => /^\.+$/.test(part)) ? ["none"] : parts;
  } catch {
    return ["none"];
  }
}

function Scheme() {
  const choose = (event: Event) => {
    localStorage.scheme = (event.target as HTMLSelectElement).value;
    document.documentElement.style.colorScheme = localStorage.scheme;
  };
  return (
    <select aria-label="Color scheme" value={localStorage.scheme ?? ""} onChange={choose}>
      <option value="">Auto</option>
      <option value="light">Light</option>
      <option value="dark">Dark</option>
    </select>
  );
}

function Frame({ session }: { session: Session }) {
  const [visit, setVisit] = useState(0);
  useEffect(() => {
    const follow = () => setVisit((n) => n + 1);
    addEventListener("hashchange", follow);
    return () => removeEventListener("hashchange", follow);
  }, []);
  const isConnected = useEvents();
  const canReadCluster = allows(session.cluster, "read");
  const sections = canReadCluster
    ? ["overview", "instances", "jobs", "balance"]
    : ["instances", "jobs"];
  const [path, params] = location.hash.slice(2).split("?");
  const parts = splitPath(path || sections[0]);
  const logOut = () =>
    request("session", { method: "DELETE" }).then(
      () => location.assign("."),
      (error) => alert(`You are still logged in. ${error.message}`),
    );
  return (
    <SessionContext.Provider value={session}>
      <header>
        <b>
          <img src="icon.svg" alt="" /> Gantry
        </b>
        <nav aria-label="Sections">
          {sections.map((section) => (
            <a class="capital" href={`#/${section}`} aria-current={parts[0] === section && "page"}>
              {section}
            </a>
          ))}
        </nav>
        <Scheme />
        <button onClick={logOut}>
          Log out <span class="user">{session.user}</span>
        </button>
      </header>
      <main key={visit}>
        {!isConnected && (
          <p class="notice" role="alert">
            Live updates are interrupted. Reconnecting…
          </p>
        )}
        {page(parts, new URLSearchParams(params))}
      </main>
      <footer>
        <p id="announcement" role="status" />
        <a href="/3/openapi.json">API description</a> <a href="licenses.txt">Licenses</a>
      </footer>
    </SessionContext.Provider>
  );
}

function App() {
  const [session, setSession] = useState<Session>();
  const [error, setError] = useState<string>();
  useEffect(() => {
    const loadSession = () =>
      request<Session>("session").then(setSession, (error) => setError(error.message));
    loadSession();
    addEventListener(LOGGED_OUT, loadSession);
  }, []);
  if (!session)
    return (
      <main>
        <Problem text={error} />
      </main>
    );
  return session.user ? (
    <Frame session={session} />
  ) : (
    <Login hasOidc={session.has_oidc} onLogin={setSession} />
  );
}

document.documentElement.style.colorScheme = localStorage.scheme ?? "";
render(<App />, document.body);
