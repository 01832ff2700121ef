// Requests are named by their operation id, so a dialog can send one first as a plan, then as a job.
import createClient from "openapi-fetch";
import { ROUTES } from "../../generated/routes";
import type { AnswerOf, InputOf, OperationId, Problem } from "./types";

/** Dispatched on `window` when the session may have ended or lost a right. */
export const SESSION_CHANGED = "gantry-session-changed";
export const NO_ANSWER = "The gateway does not answer.";

/** Its message can be shown to the user. */
export class ApiError extends Error {
  readonly pointer?: string | null;
  readonly code?: string;

  constructor(
    readonly status: number,
    problem?: Partial<Problem> | null,
  ) {
    super(problem?.detail ?? `The gateway has answered ${status}.`);
    this.pointer = problem?.pointer;
    this.code = problem?.code;
  }
}

export const messageOf = (error: unknown) => (error instanceof Error ? error.message : `${error}`);

export const hasPlan = (id: OperationId): boolean => ROUTES[id].hasPlan;

export const call = <Id extends OperationId>(id: Id, input: InputOf<Id>, signal?: AbortSignal) =>
  send(id, input as Input, { signal }) as Promise<AnswerOf<Id>>;

type Input = { path?: object; query?: object; body?: unknown };
type Operation = {
  parameters: Omit<Input, "body">;
  requestBody?: { content: { "application/json": unknown } };
  responses: {
    200: { content: { "application/json": unknown } };
    default: { content: { "application/problem+json": Problem } };
  };
};

const client =
  createClient<Record<string, Record<(typeof ROUTES)[OperationId]["method"], Operation>>>();

/** For input whose type the caller has checked against the operation. */
export async function send(
  id: OperationId,
  { body, ...params }: Input,
  options: { signal?: AbortSignal; headers?: Record<string, string> } = {},
): Promise<unknown> {
  const { method, path } = ROUTES[id];
  const { data, error, response } = await client
    .request(method, path, { params, body, ...options })
    .catch(() => {
      throw new Error(NO_ANSWER);
    });
  if ([401, 403].includes(response.status) && path !== "/3/session")
    dispatchEvent(new Event(SESSION_CHANGED));
  if (!response.ok) throw new ApiError(response.status, error);
  return data;
}
