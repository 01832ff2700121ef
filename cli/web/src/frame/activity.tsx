import { LoaderCircle } from "lucide-react";
import { useJobs } from "../api/jobs";
import { useApi } from "../api/queries";
import { JobBar } from "../components/job-bar";
import { link } from "../format";

/** The newest running job with its progress, and how many others run. */
export function RunningJobs() {
  const running = useApi("list_jobs", { query: { status: "running", limit: 1 } }).data;
  const newest = running?.items[0];
  const details = useJobs(newest ? [newest.id] : []).data?.[0];
  if (!newest) return null;

  const nOthers = running.total - 1;
  return (
    <a className="activity" href={nOthers ? link("jobs") : link("jobs", newest.id)}>
      <LoaderCircle className="spinning" />
      <span className="name">{newest.title}</span>
      <JobBar job={details} />
      {nOthers > 0 && <span className="quiet">+{nOthers} more</span>}
    </a>
  );
}
