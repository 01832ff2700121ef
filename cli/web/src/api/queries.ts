import { QueryClient, keepPreviousData, useQuery } from "@tanstack/react-query";
import { call } from "./client";
import type { AnswerOf, InputOf, OperationId } from "./types";

/** Load and free memory change without an event. */
const REFRESH_MS = 15_000;
/** How long a preloaded answer waits for its view. */
const PRELOADED_MS = 2_000;

/** These run a job or a simulation, so only the user's own changes reload them. */
const EXPENSIVE: OperationId[] = [
  "list_backups",
  "list_instance_backups",
  "list_storage",
  "forecast_failure",
  "propose_balance",
  "plan_maintenance",
  "list_os",
];
const MEASUREMENTS: OperationId[] = ["get_instance_usage", "get_node_usage", "get_cluster_usage"];

export const queryClient = new QueryClient({
  defaultOptions: {
    queries: { retry: false, gcTime: 0, refetchOnWindowFocus: false, networkMode: "always" },
  },
});

/** After a failure, `data` is the last value that could be read. */
export type Loaded<T> = { data?: T; error: Error | null };

/** Loads a resource and keeps it current. */
export function useApi<Id extends OperationId>(
  id: Id,
  input: InputOf<Id>,
  { enabled = true, refreshMs = REFRESH_MS } = {},
) {
  const isExpensive = EXPENSIVE.includes(id);
  return useQuery<AnswerOf<Id>>({
    queryKey: [id, input],
    queryFn: ({ signal }) => call(id, input, signal),
    enabled,
    placeholderData: isExpensive ? undefined : (keepPreviousData as never),
    refetchInterval: isExpensive ? false : refreshMs,
    meta: { followsEvents: !isExpensive && !MEASUREMENTS.includes(id) },
  });
}

/** Loads what the first view will ask for, so that it need not be rendered empty first. */
export const preload = <Id extends OperationId>(id: Id, input: InputOf<Id>) =>
  queryClient.prefetchQuery({
    queryKey: [id, input],
    queryFn: () => call(id, input),
    gcTime: PRELOADED_MS,
  });

export const reloadAll = () => void queryClient.invalidateQueries();
