// Changes of the configuration arrive with internal field names and JSON values.
import type { Change } from "../api/types";
import { capitalize, commas, count, dateTime, duration, mib, words } from "../format";

const BOOKKEEPING = new Set([
  "run_epoch",
  "grants",
  "machine",
  "growth",
  "origin",
  "location",
  "capture",
  "open_migration",
  "unstopped",
  "former_addresses",
  "uuid",
  "serial",
  "ctime",
  "mtime",
]);

/** An empty name marks a field that only groups others. */
const NAMES: Record<string, string> = {
  beparams: "",
  be: "",
  hvparams: "",
  hv: "",
  kvm: "",
  settings: "",
  admin_state: "wanted state",
  primary: "node",
  secondary: "secondary node",
  vcpus: "CPUs",
  maxmem: "memory",
  minmem: "minimum memory",
  os: "operating system",
  osparams: "OS parameter",
  osparams_private: "private OS parameter",
  ndparams: "node parameter",
  disks: "disk",
  nics: "interface",
  nic: "interface",
  networks: "network connection",
  rule_sets: "rule set",
  snapshots: "snapshot",
  cdrom_image_path: "CD",
  size_mib: "size",
  ip: "IPv4 address",
  ip6: "IPv6 address",
  mac: "MAC address",
};
/** Times are microseconds since 1970, and no other number is that large. */
const EARLIEST_TIME_US = 1e15;
const UUID = /^[0-9a-f]{8}-[0-9a-f-]{27}$/;
const STATES: Record<string, string> = { up: "running", down: "stopped" };

export function Changes({ changes, about }: { changes: Change[]; about?: string }) {
  const lines = changes.flatMap(({ object, field, before, after }) => {
    if (!field) {
      const verb = after == null ? "removed" : "added";
      return [`${object} is ${verb}${describeDevices(after ?? before)}`];
    }
    const prefix = object === about ? "" : `${object}: `;
    return describe(field.split("."), before, after).map((line) => prefix + line);
  });
  if (!lines.length) return null;
  return (
    <ul className="steps">
      {lines.map((line, index) => (
        <li key={index}>{capitalize(line)}</li>
      ))}
    </ul>
  );
}

/** What a new instance gets, or what a removed one has had. */
function describeDevices(object: unknown): string {
  if (!isRecord(object) || !isRecordList(object.disks) || !isRecordList(object.nics)) return "";
  const { vcpus, maxmem } = isRecord(object.beparams) ? object.beparams : ({} as Fields);
  const addresses = object.nics.flatMap(({ ip, ip6 }) => [ip, ip6]).filter(Boolean);
  const parts = commas([
    !!vcpus && count(Number(vcpus), "CPU"),
    !!maxmem && `${mib(Number(maxmem))} of memory`,
    ...object.disks.map(({ size }) => `a disk of ${mib(Number(size))}`),
    ...addresses.map((address) => `the address ${address}`),
  ]);
  return parts && `, with ${parts}`;
}

export const fieldName = (path: string[]) =>
  path
    .filter((part) => !UUID.test(part))
    .map((part) => (Object.hasOwn(NAMES, part) ? NAMES[part] : words(part)))
    .filter(Boolean)
    .join(" ");

export function valueText(path: string[], value: unknown): string {
  if (value == null || value === "") return "none";
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (Array.isArray(value)) return commas(value.map((item) => valueText(path, item))) || "none";
  if (isRecord(value)) {
    const parts = Object.entries(value).map(
      ([key, item]) => `${fieldName([key])} ${valueText([...path, key], item)}`,
    );
    return commas(parts) || "none";
  }
  if (typeof value === "number" && value > EARLIEST_TIME_US) return dateTime(value / 1000);
  if (fieldName(path) === "watcher pause time") return duration(Number(value));

  const field = path.at(-1)!;
  if (field === "damage") return words(`${value}`);
  if (/^(m..mem|memory|size)$|_mib$/.test(field) && Number(value)) return mib(Number(value));
  return (field === "admin_state" && STATES[`${value}`.toLowerCase()]) || `${value}`;
}

function describe(path: string[], before: unknown, after: unknown): string[] {
  if (path.some((part) => BOOKKEEPING.has(part))) return [];
  if (JSON.stringify(before ?? "") === JSON.stringify(after ?? "")) return [];

  const [oldItems, newItems] = [before ?? [], after ?? []];
  if (isRecordList(oldItems) && isRecordList(newItems))
    return describeList(path, oldItems, newItems);

  if (path.at(-1) === "tags" && Array.isArray(oldItems) && Array.isArray(newItems)) {
    return [
      ...newItems.filter((tag) => !oldItems.includes(tag)).map((tag) => `tag ${tag} is added`),
      ...oldItems.filter((tag) => !newItems.includes(tag)).map((tag) => `tag ${tag} is removed`),
    ];
  }

  const name = fieldName(path);
  if (/^\d+$/.test(path.at(-1)!)) {
    if (before == null && isRecord(after)) return [`${name}${summary(after)} is added`];
    if (after == null && isRecord(before)) return [`${name}${summary(before)} is removed`];
  }

  const [oldFields, newFields] = [before ?? {}, after ?? {}];
  if (isRecord(oldFields) && isRecord(newFields)) {
    const keys = Object.keys({ ...oldFields, ...newFields });
    return keys.flatMap((key) => describe([...path, key], oldFields[key], newFields[key]));
  }

  if (before == null) return [`${name} set to ${valueText(path, after)}`];
  return [`${name} from ${valueText(path, before)} to ${valueText(path, after)}`];
}

/** Pairs items by identity, so that removing the first disk does not look like changing all. */
function describeList(path: string[], before: Fields[], after: Fields[]): string[] {
  const identity = (item: Fields, index: number) => item.uuid ?? item.name ?? index;
  const [oldIds, newIds] = [before.map(identity), after.map(identity)];
  return [...new Set([...oldIds, ...newIds])].flatMap((id) => {
    const [from, to] = [oldIds.indexOf(id), newIds.indexOf(id)];
    return describe([...path, `${from < 0 ? to : from}`], before[from], after[to]);
  });
}

function summary(item: Fields): string {
  const keys = ["name", "size", "size_mib", "ip", "mac"].filter((key) => item[key]);
  return keys.length ? ` (${commas(keys.map((key) => valueText([key], item[key])))})` : "";
}

type Fields = Record<string, unknown>;

const isRecord = (value: unknown): value is Fields =>
  typeof value === "object" && value !== null && !Array.isArray(value);
const isRecordList = (value: unknown): value is Fields[] =>
  Array.isArray(value) && value.every(isRecord);
