// Hooks for live data. Events only trigger a reload, so losing one does no harm.
import { useEffect, useState } from "preact/hooks";
import { type Job, request } from "./api";

type Kind = "job" | "instance" | "node" | "group" | "cluster";
const KINDS: Kind[] = ["job", "instance", "node", "group", "cluster"];

/** The minimum time between two requests of a view, which matters on a busy cluster. */
const THROTTLE_MS = 500;
/** Load and free memory change without an event. */
const REFRESH_MS = 15_000;
const RECONNECT_MS = 3_000;

const changes = new EventTarget();

/** Hidden tabs close their streams, because browsers allow only six connections per site. */
function stream(path: string, listen: (source: EventSource) => void): () => void {
  let source: EventSource | undefined;
  const syncConnection = () => {
    if (document.hidden) source?.close();
    else if (!source || source.readyState === EventSource.CLOSED) {
      listen((source = new EventSource(`/3/${path}`)));
    }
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
}

/** Subscribes to the cluster's events, and returns whether the stream is connected. */
export function useEvents(): boolean {
  const [isConnected, setConnected] = useState(true);
  useEffect(() => {
    const notify = (kind: Kind) => changes.dispatchEvent(new Event(kind));
    return stream("events", (source) => {
      for (const kind of KINDS) source.addEventListener(kind, () => notify(kind));
      source.onopen = () => (setConnected(true), KINDS.forEach(notify));
      // The views then reload, and show the error.
      source.onerror = () => (setConnected(false), KINDS.forEach(notify));
    });
  }, []);
  return isConnected;
}

/** After a failure, `value` is the last one that could be read. */
export type Loaded<T> = { value?: T; error?: string; path?: string };

/** Loads a resource, and reloads it after events of these kinds. `null` loads it only once. */
export function useLive<T>(path: string | null, kinds: Kind[] | null): Loaded<T> {
  const [loaded, setLoaded] = useState<Loaded<T>>({});
  useEffect(() => {
    if (!path) return;
    const controller = new AbortController();
    const { signal } = controller;
    let [isBusy, isStale] = [false, false];
    const read = async () => {
      isStale = true;
      if (isBusy) return;
      for (isBusy = true; isStale && !signal.aborted;) {
        isStale = false;
        await request<T>(path, { signal }).then(
          (value) => signal.aborted || setLoaded({ value, path }),
          ({ message: error }) =>
            signal.aborted || setLoaded((last) => ({ ...(last.path === path && last), error })),
        );
        await new Promise((resolve) => setTimeout(resolve, THROTTLE_MS));
      }
      isBusy = false;
    };
    read();
    for (const kind of kinds ?? []) changes.addEventListener(kind, read, { signal });
    const timer = setInterval(() => kinds && !document.hidden && read(), REFRESH_MS);
    return () => (clearInterval(timer), controller.abort());
  }, [path]);
  return loaded;
}

/** Watches a job until it ends. */
export function useJob(id: number | string): Loaded<Job> {
  const [loaded, setLoaded] = useState<Loaded<Job>>({});
  useEffect(() => {
    const stop = stream(`jobs/${id}/events`, (source) => {
      source.addEventListener("job", ({ data }) => show(JSON.parse(data)));
      // An EventSource does not report why it failed.
      source.onerror = () =>
        request<Job>(`jobs/${id}`).then(show, ({ message: error }) =>
          setLoaded((last) => ({ ...last, error })),
        );
    });
    const show = (value: Job) => {
      setLoaded({ value });
      if (value.ended) stop();
    };
    return stop;
  }, [id]);
  return loaded;
}
