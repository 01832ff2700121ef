export const count = (n: number, noun: string) =>
  `${n.toLocaleString("en")} ${noun}${n === 1 ? "" : "s"}`;

export function bytes(amount: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(Math.max(Math.floor(Math.log2(amount || 1) / 10), 0), units.length - 1);
  const value = amount / 1024 ** power;
  return `${Number(value.toFixed(value < 100 ? 1 : 0))} ${units[power]}`;
}

export const mib = (amount: number) => bytes(amount * 2 ** 20);

export const decimal = (amount: number) => `${Number(amount.toFixed(2))}`;

export const dateTime = (time: string | number | null | undefined) =>
  time ? new Date(time).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "short" }) : "";

export const clock = (time: string) => new Date(time).toLocaleTimeString();

export function duration(ms: number): string {
  if (ms < 1000) return `${ms} ms`;
  return ms < 120_000 ? `${Number((ms / 1000).toFixed(1))} s` : `${Math.round(ms / 60_000)} min`;
}

export const words = (identifier: string) => identifier.replaceAll("_", " ");

export const capitalize = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);

export const commas = (items: (string | false | null | undefined)[]) =>
  items.filter(Boolean).join(", ");

export const osName = (os: string) => os.replace(/^image:/, "");

export const userName = (user: string | null | undefined) =>
  user?.replace(/@api$|^gnt:(client:)?/, "");

/** Returns the URL of a page. */
export const link = (...parts: (string | number)[]) =>
  `#/${parts.map(encodeURIComponent).join("/")}`;

/** Omits empty values. */
export function queryString(values: Record<string, string | undefined>): string {
  const entries = Object.entries(values).flatMap(([key, value]) => (value ? [[key, value]] : []));
  return entries.length ? `?${new URLSearchParams(entries)}` : "";
}
