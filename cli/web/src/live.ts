// Data that stay current. Events only say what to read again, so a lost one does no harm.
import { useEffect, useState } from "preact/hooks";
import { type Job, request } from "./api";

type Kind = "job" | "instance" | "node" | "group" | "cluster";
const KINDS: Kind[] = ["job", "instance", "node", "group", "cluster"];

/** A busy cluster causes at most one request per view in this time. */
const PAUSE_MS = 500;
/** Load and free memory change without an event. */
const REFRESH_MS = 15_000;
const RECONNECT_MS = 3_000;

const news = new EventTarget();

/** Hidden tabs let go of their streams: a browser has only six connections for each site. */
function stream(path: string, listen: (source: EventSource) => void): () => void {
  let source: EventSource | undefined;
  const adjust = () => {
    if (document.hidden) source?.close();
    else if (!source || source.readyState === EventSource.CLOSED) {
      listen((source = new EventSource(`/3/${path}`)));
    }
  };
  adjust();
  // A browser gives up after an answer such as 503.
  const timer = setInterval(adjust, RECONNECT_MS);
  document.addEventListener("visibilitychange", adjust);
  return () => {
    clearInterval(timer);
    document.removeEventListener("visibilitychange", adjust);
    source?.close();
  };
}

/** Follows the cluster's events, and returns whether that works. */
export function useEvents(): boolean {
  const [isConnected, setConnected] = useState(true);
  useEffect(() => {
    const tell = (kind: Kind) => news.dispatchEvent(new Event(kind));
    return stream("events", (source) => {
      for (const kind of KINDS) source.addEventListener(kind, () => tell(kind));
      source.onopen = () => (setConnected(true), KINDS.forEach(tell));
      // The views then learn why, and say so.
      source.onerror = () => (setConnected(false), KINDS.forEach(tell));
    });
  }, []);
  return isConnected;
}

/** After a failure, `value` is the last one that could be read. */
export type Loaded<T> = { value?: T; error?: string; path?: string };

/** Reads a resource, and again after events of these kinds. With `null`, it reads only once. */
export function useLive<T>(path: string | null, kinds: Kind[] | null): Loaded<T> {
  const [loaded, setLoaded] = useState<Loaded<T>>({});
  useEffect(() => {
    if (!path) return;
    const ending = new AbortController();
    const { signal } = ending;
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
        await new Promise((resume) => setTimeout(resume, PAUSE_MS));
      }
      isBusy = false;
    };
    read();
    for (const kind of kinds ?? []) news.addEventListener(kind, read, { signal });
    const timer = setInterval(() => kinds && !document.hidden && read(), REFRESH_MS);
    return () => (clearInterval(timer), ending.abort());
  }, [path]);
  return loaded;
}

/** Follows a job to its end. */
export function useJob(id: number | string): Loaded<Job> {
  const [loaded, setLoaded] = useState<Loaded<Job>>({});
  useEffect(() => {
    const stop = stream(`jobs/${id}/events`, (source) => {
      source.addEventListener("job", ({ data }) => show(JSON.parse(data)));
      // A stream does not tell why it has failed.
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
