import type { Job } from "../api/types";

/** Shows how far the job's copy or migration has got. Other steps do not know that. */
export function JobBar({ job }: { job?: Job }) {
  const share = job?.ops.find((op) => op.status === "running")?.log.at(-1)?.share_done;
  return <progress aria-label="The job is in progress" value={share ?? undefined} />;
}
