import type { Instance } from "./api";

/** The IP addresses of an instance, interface by interface. */
export const addresses = (instance: Instance) =>
  instance["nic.ips"].flatMap((ip, index) => [ip, instance["nic.ip6s"][index]]).filter(Boolean);

export const count = (n: number, noun: string) =>
  `${n.toLocaleString("en")} ${noun}${n === 1 ? "" : "s"}`;

export function bytes(amount: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(Math.max(Math.floor(Math.log2(amount || 1) / 10), 0), units.length - 1);
  const value = amount / 1024 ** power;
  return `${Number(value.toFixed(value < 100 ? 1 : 0))} ${units[power]}`;
}

export const mib = (amount: number) => bytes(amount * 2 ** 20);

export const dateTime = (time: string) =>
  new Date(time).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "medium" });

export function duration(from: string, to: string): string {
  const ms = Date.parse(to) - Date.parse(from);
  if (ms < 1000) return `${ms} ms`;
  return ms < 120_000 ? `${Number((ms / 1000).toFixed(1))} s` : `${Math.round(ms / 60_000)} min`;
}

/** Returns the URL of a page. */
export const link = (...parts: (string | number)[]) =>
  `#/${parts.map(encodeURIComponent).join("/")}`;
