import { useQuery } from "@tanstack/react-query";
import { call } from "./client";
import type { Job } from "./types";

/**
 * Watches jobs and their follow-ups until all have ended. It polls, because a stream for each job
 * would use up the browser's six connections.
 */
export function useJobs(ids: number[]) {
  return useQuery<Job[]>({
    queryKey: ["jobs", ids],
    enabled: ids.length > 0,
    queryFn: ({ client, queryKey, signal }) => {
      const known = client.getQueryData<Job[]>(queryKey);
      const readAll = async (ids: number[]): Promise<Job[]> =>
        (await Promise.all(ids.map(read))).flat();
      const read = async (job_id: number) => {
        const ended = known?.find((job) => job.id === job_id && job.ended);
        const job = ended ?? (await call("get_job", { path: { job_id } }, signal));
        return [job, ...(await readAll(job.follow_ups))];
      };
      return readAll(ids);
    },
    refetchInterval: ({ state }) => {
      if (state.error || !state.data) return 3_000;
      const unfinished = state.data.filter((job) => !job.ended).length;
      // Most jobs end within a second, so the first polls are the fastest.
      return unfinished > 0 && Math.min(100 * state.dataUpdateCount, 1_000) + 50 * unfinished;
    },
  });
}
