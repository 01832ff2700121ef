// What surrounds all pages.
import { useEffect, useState } from "react";
import { ActionHost } from "../actions/host";
import { Toasts } from "../actions/toasts";
import { useEvents } from "../api/events";
import { Page, currentRoute } from "../routes";
import { allows, useSession } from "../session";
import { RunningJobs } from "./activity";
import { Breadcrumbs } from "./breadcrumbs";
import { SearchButton } from "./search-button";
import { useSections } from "./sections";
import { Sidebar } from "./sidebar";

export function Frame() {
  const isConnected = useEvents(allows(useSession().instances, "read"));
  const [visit, setVisit] = useState(0);

  useEffect(() => {
    const follow = () => setVisit((n) => n + 1);
    addEventListener("hashchange", follow);
    return () => removeEventListener("hashchange", follow);
  }, []);

  const route = currentRoute(useSections()[0].id);
  return (
    <div className="frame">
      <Sidebar route={route} />
      <div className="workspace">
        <section className="toolbar" aria-label="Toolbar">
          <Breadcrumbs route={route} />
          <RunningJobs />
          <SearchButton />
        </section>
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
        <Toasts />
      </div>
    </div>
  );
}
