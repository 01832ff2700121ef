// Version 3 of the remote API; /3/openapi.json describes it.

export type Level = "list" | "read" | "operate" | "write";
export type Session = {
  user: string | null;
  cluster: Level | null;
  instances: Level | null;
  has_oidc: boolean;
};
export type Page<T> = { items: T[]; total: number; next: string | null };
export type Cluster = {
  name: string;
  version: string;
  master: string;
  is_queue_drained: boolean;
  hypervisors: string[];
  disk_templates: string[];
  groups: string[];
  instances: Record<string, number>;
};
export type Node = {
  name: string;
  group: string;
  master: boolean;
  offline: boolean;
  drained: boolean;
  vm_capable: boolean;
  address: string;
  pinst_cnt: number;
  sinst_cnt: number;
} & Record<"mtotal" | "mfree" | "dtotal" | "dfree" | "ctotal", number | null>;
export type Instance = {
  name: string;
  uuid: string;
  status: string | null;
  pnode: string;
  snodes: string[];
  os: string | null;
  hypervisor: string;
  disk_template: string;
  disk_health: string | null;
  settings: Record<string, string | undefined>;
  tags: string[];
  "pnode.group": string;
  "be/maxmem": number;
  "be/vcpus": number;
  "disk.sizes": number[];
  "nic.ips": (string | null)[];
  "nic.ip6s": (string | null)[];
  "nic.macs": string[];
};
export type JobItem = {
  id: number;
  status: string;
  summary: string;
  user: string | null;
  received: string;
  started: string | null;
  ended: string | null;
};
export type Op = {
  summary: string;
  status: string;
  error: { detail: string } | null;
  steps: { name: string; status: string }[];
  log: { serial: number; time: string; kind: string; text: string }[];
};
export type Job = JobItem & { ops: Op[] };
export type Plan = {
  ops: {
    summary: string;
    steps: { name: string; node: string | null }[];
    changes: { object: string; field: string; before: unknown; after: unknown }[];
  }[];
};

const LEVELS: (Level | null)[] = [null, "list", "read", "operate", "write"];
export const allows = (granted: Level | null, required: Level) =>
  LEVELS.indexOf(granted) >= LEVELS.indexOf(required);

/** Dispatched on `window` when the session has ended. */
export const LOGGED_OUT = "gantry-logged-out";

/** Throws an error with a message that can be shown to the user. */
export async function request<T>(path: string, init: RequestInit = {}): Promise<T> {
  const response = await fetch(`/3/${path}`, init).catch(() => {
    throw new Error("The gateway does not answer.");
  });
  if (response.status === 401 && path !== "session") dispatchEvent(new Event(LOGGED_OUT));
  const body = await response.json().catch(() => null);
  if (!response.ok) throw new Error(body?.detail ?? `The gateway has answered ${response.status}.`);
  return body;
}

/** Requests with the same `key` create only one job, so it is safe to retry them. */
export function post<T>(path: string, body: object, key?: string): Promise<T> {
  const headers = { "Content-Type": "application/json", ...(key && { "Idempotency-Key": key }) };
  return request(path, { method: "POST", headers, body: JSON.stringify(body) });
}

/** Builds a query string such as `?a=1`, and omits empty values. */
export function query(parameters: Record<string, string | number | null | undefined>): string {
  const nonEmpty = Object.entries(parameters).filter(([, value]) => value);
  return nonEmpty.length
    ? `?${new URLSearchParams(nonEmpty.map(([key, value]) => [key, `${value}`]))}`
    : "";
}
