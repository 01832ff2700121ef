// What surrounds all pages: the navigation and the color scheme.
import { useEffect, useState } from "react";
import { ActionHost } from "./actions/host";
import { call, messageOf } from "./api/client";
import { useEvents } from "./api/events";
import type { Right } from "./api/types";
import { capitalize, link } from "./format";
import { Page, currentRoute } from "./routes";
import { allows, useSession } from "./session";

/** With the right for the cluster that each needs. */
const SECTIONS: [string, Right?][] = [
  ["overview", "read"],
  ["instances"],
  ["nodes", "read"],
  ["balance", "read"],
  ["storage", "read"],
  ["images"],
  ["networks"],
  ["backups", "read"],
  ["jobs"],
  ["workflows", "read"],
  ["history", "read"],
  ["notifications", "read"],
  ["projects"],
  ["users", "write"],
  ["account"],
];

export function Frame() {
  const session = useSession();
  const isConnected = useEvents(allows(session.instances, "read"));
  const [visit, setVisit] = useState(0);
  const [isMenuOpen, setMenuOpen] = useState(false);

  useEffect(() => {
    const follow = () => setVisit((n) => n + 1);
    addEventListener("hashchange", follow);
    return () => removeEventListener("hashchange", follow);
  }, []);

  const sections = SECTIONS.filter(([, right]) => !right || allows(session.cluster, right));
  const route = currentRoute(sections[0][0]);
  return (
    <div className="frame">
      <header>
        <b className="brand">
          <img src="icon.svg" alt="" /> Gantry
        </b>
        <button
          className="menu-toggle"
          aria-expanded={isMenuOpen}
          onClick={() => setMenuOpen(!isMenuOpen)}
        >
          Menu
        </button>
        <nav aria-label="Sections">
          {sections.map(([section]) => (
            <a
              key={section}
              href={link(section)}
              aria-current={route.parts[0] === section && "page"}
              onClick={() => setMenuOpen(false)}
            >
              {capitalize(section)}
            </a>
          ))}
        </nav>
        <div className="session">
          <ColorScheme />
          <button onClick={logOut}>Log out {session.user}</button>
          <small>
            <a href="/3/openapi.json">API description</a> · <a href="licenses.txt">Licenses</a>
          </small>
        </div>
      </header>
      <main>
        {!isConnected && (
          <p className="notice" role="alert">
            Live updates are interrupted. Reconnecting…
          </p>
        )}
        <ActionHost key={visit}>
          <Page {...route} />
        </ActionHost>
        <p id="announcement" className="unseen" role="status" />
      </main>
    </div>
  );
}

function logOut() {
  call("log_out", {}).then(
    () => location.assign("."),
    (error) => alert(`You are still logged in. ${messageOf(error)}`),
  );
}

function ColorScheme() {
  const { style } = document.documentElement;
  const choose = (scheme: string) => {
    localStorage.setItem("scheme", scheme);
    style.colorScheme = scheme;
  };
  return (
    <select
      aria-label="Color scheme"
      defaultValue={style.colorScheme}
      onChange={(event) => choose(event.target.value)}
    >
      <option value="">System colors</option>
      <option value="light">Light</option>
      <option value="dark">Dark</option>
    </select>
  );
}
