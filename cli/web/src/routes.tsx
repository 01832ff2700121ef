import { Await, useModule } from "./components/loading";
import { Instances, preloadInstances } from "./pages/instances/list";

export type Route = { parts: string[]; params: URLSearchParams };

export function currentRoute(home: string): Route {
  const [path, query] = location.hash.slice(2).split("?");
  return { parts: splitPath(path || home), params: new URLSearchParams(query) };
}

/** Only the list of instances, which every user has, is part of the first download. */
export function Page(route: Route) {
  const [section, name] = route.parts;
  if (section === "overview") return <LazyOverview />;
  if (section === "instances" && !name) return <Instances params={route.params} />;
  return <LazyPage {...route} />;
}

/** After this time, the page appears without its data. */
const PRELOAD_WAIT_MS = 150;

/** Ends when the page in the address bar has its data, if it is one of the first download. */
export async function preloadPage() {
  const { parts, params } = currentRoute("");
  if (parts.join("/") !== "instances") return;
  const late = new Promise((resolve) => setTimeout(resolve, PRELOAD_WAIT_MS));
  await Promise.race([preloadInstances(params), late]);
}

function LazyOverview() {
  const page = useModule("overview", () => import("./pages/overview"));
  return <Await loaded={page}>{({ Overview }) => <Overview />}</Await>;
}

function LazyPage(route: Route) {
  const pages = useModule("pages", () => import("./lazy/pages"));
  return <Await loaded={pages}>{({ OtherPage }) => <OtherPage {...route} />}</Await>;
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
