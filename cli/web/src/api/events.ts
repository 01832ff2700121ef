// Events only trigger a reload, so losing one does no harm.
import type { Query } from "@tanstack/react-query";
import { useEffect, useState } from "react";
import { queryClient } from "./queries";

const KINDS = ["job", "instance", "node", "group", "network", "cluster", "gap"];
/** The minimum time between two requests of a view, which matters on a busy cluster. */
const THROTTLE_MS = 500;
const RECONNECT_MS = 3_000;

/** Subscribes to the cluster's events, and returns whether the stream is connected. */
export function useEvents(enabled: boolean): boolean {
  const [isConnected, setConnected] = useState(true);

  useEffect(() => {
    if (!enabled) return;
    let source: EventSource | undefined;
    const syncConnection = () => {
      // Browsers allow only six connections per site.
      if (document.hidden) return source?.close();
      if (source && source.readyState !== EventSource.CLOSED) return;
      source = new EventSource("/3/events");
      for (const kind of [...KINDS, "open", "error"]) source.addEventListener(kind, markOutdated);
      source.onopen = () => setConnected(true);
      source.onerror = () => setConnected(false);
    };
    syncConnection();

    // Browsers do not reconnect after a response such as 503.
    const timer = setInterval(syncConnection, RECONNECT_MS);
    document.addEventListener("visibilitychange", syncConnection);
    return () => {
      clearInterval(timer);
      document.removeEventListener("visibilitychange", syncConnection);
      source?.close();
    };
  }, [enabled]);

  return isConnected;
}

const outdated = new Set<Query>();
let isThrottled = false;

function markOutdated() {
  for (const query of queryClient.getQueryCache().getAll()) {
    if (query.meta?.followsEvents) outdated.add(query);
  }
  if (!isThrottled) reloadOutdated();
}

/** A request that is under way may have missed the event, so its query waits for the next round. */
function reloadOutdated() {
  isThrottled = outdated.size > 0;
  if (!isThrottled) return;
  for (const query of outdated) {
    if (query.state.fetchStatus !== "idle") continue;
    outdated.delete(query);
    void queryClient.invalidateQueries({ queryKey: query.queryKey, exact: true });
  }
  setTimeout(reloadOutdated, THROTTLE_MS);
}
