import { LogOut } from "lucide-react";
import { Fragment, useState } from "react";
import { call, messageOf } from "../api/client";
import { useApi } from "../api/queries";
import { link } from "../format";
import type { Route } from "../routes";
import { useClusterRight, useSession } from "../session";
import { useSections } from "./sections";
import { Tree } from "./tree";

export function Sidebar({ route }: { route: Route }) {
  const mayRead = useClusterRight("read");
  const cluster = useApi("get_cluster", {}, { enabled: mayRead }).data;
  const [isOpenOnPhone, setOpenOnPhone] = useState(false);
  const [view, setView] = useState(localStorage.getItem("navigation") ?? "Pages");

  function choose(choice: string) {
    localStorage.setItem("navigation", choice);
    setView(choice);
  }

  return (
    <header>
      <div className="brand">
        <img src="icon.svg" alt="" />
        <b>Gantry</b>
        <small>{cluster?.name}</small>
      </div>
      <button
        className="menu-toggle"
        aria-expanded={isOpenOnPhone}
        onClick={() => setOpenOnPhone(!isOpenOnPhone)}
      >
        Menu
      </button>
      {mayRead && (
        <div className="segments" role="group" aria-label="Navigate by">
          {["Pages", "Tree"].map((choice) => (
            <button key={choice} aria-pressed={view === choice} onClick={() => choose(choice)}>
              {choice}
            </button>
          ))}
        </div>
      )}
      <nav
        aria-label="Sections"
        onClick={({ target }) => (target as Element).closest("a") && setOpenOnPhone(false)}
      >
        {mayRead && view === "Tree" ? <Tree route={route} /> : <Pages current={route.parts[0]} />}
      </nav>
      <div className="session">
        <ColorScheme />
        <button onClick={logOut}>
          <LogOut /> Log out {useSession().user}
        </button>
        <small>
          <a href="/3/openapi.json">API description</a> · <a href="licenses.txt">Licenses</a>
        </small>
      </div>
    </header>
  );
}

const Pages = ({ current }: { current: string }) =>
  useSections().map(({ id, title, Icon, heading }, index, sections) => (
    <Fragment key={id}>
      {heading !== sections[index - 1]?.heading && <span className="heading">{heading}</span>}
      <a href={link(id)} aria-current={current === id && "page"}>
        <Icon /> {title}
      </a>
    </Fragment>
  ));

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
