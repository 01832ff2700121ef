import type { FieldValues } from "react-hook-form";
import { messageOf, send } from "../api/client";
import type { Plan, Submitted } from "../api/types";
import { randomHex } from "../random";
import type { Action } from "./action";
import { showToast } from "./toasts";

/** Requests with the same `key` create only one job, so it is safe to retry them. */
export type Request = { path?: object; body: unknown; key: string };
export type Batch<T> = { accepted: { request: Request; answer: T }[]; refusals: string[] };

export function requestsOf(action: Action, values: FieldValues): Request[] {
  const path = typeof action.path === "function" ? action.path(values) : action.path;
  return [path].flat().map((path) => ({ path, body: bodyOf(action, values), key: randomHex(16) }));
}

export const planAll = ({ id }: Action, requests: Request[]) =>
  sendAll(
    requests,
    ({ path, body }) => send(id, { path, body, query: { plan: true } }) as Promise<Plan>,
  );

export const submitAll = ({ id }: Action, requests: Request[]) =>
  sendAll(requests, ({ path, body, key }) =>
    send(id, { path, body }, { headers: { "Idempotency-Key": key } }),
  );

/** Submits a routine action, and lets a toast follow its jobs. */
export async function submitRoutine(action: Action, values: FieldValues) {
  const { accepted, refusals } = await submitAll(action, requestsOf(action, values));
  const answers = accepted.map(({ answer }) => answer);
  const jobIds = answers.filter(isSubmitted).map(({ job }) => job);
  showToast({ title: action.title, jobIds, refusals });
}

/** A change that needs no job is complete. */
export const isSubmitted = (answer: unknown): answer is { job: number } =>
  typeof (answer as Submitted | undefined)?.job === "number";

/** An empty field is null in the form, and is left out of a request. */
export function withoutNulls<T>(value: T): T {
  if (Array.isArray(value)) return value.map(withoutNulls) as T;
  if (!value || Object.getPrototypeOf(value) !== Object.prototype) return value;
  const entries = Object.entries(value).filter(([, item]) => item != null);
  return Object.fromEntries(entries.map(([key, item]) => [key, withoutNulls(item)])) as T;
}

function bodyOf(action: Action, values: FieldValues): unknown {
  if (action.body) return action.body(values);
  if (!action.Form) return action.values;
  if (!action.onlyChanges) return values;

  const isEdited = ([key, value]: [string, unknown]) =>
    JSON.stringify(value) !== JSON.stringify(action.values?.[key]);
  const edited = Object.entries(values).filter(isEdited);
  if (!edited.length) throw new Error("You have not changed anything.");
  return Object.fromEntries(edited);
}

/** One refused object does not hold up the others. */
async function sendAll<T>(requests: Request[], sendOne: (request: Request) => Promise<T>) {
  const batch: Batch<T> = { accepted: [], refusals: [] };
  for (const request of requests) {
    try {
      batch.accepted.push({ request, answer: await sendOne(request) });
    } catch (error) {
      if (requests.length === 1) throw error;
      batch.refusals.push(`${Object.values(request.path ?? {})[0]}: ${messageOf(error)}`);
    }
  }
  if (!batch.accepted.length) throw new Error(batch.refusals.join("\n"));
  return batch;
}
