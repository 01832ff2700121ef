import { useState } from "react";
import { action } from "../../actions/action";
import { ActionButton } from "../../actions/host";
import { useJobs } from "../../api/jobs";
import { useApi } from "../../api/queries";
import type { JobStatus } from "../../api/types";
import { Facts, Title } from "../../components/layout";
import { Await } from "../../components/loading";
import { PAGE_SIZE, useCursor } from "../../components/pager";
import { Progress } from "../../components/progress";
import { count, dateTime, userName } from "../../format";
import { allows, useSession } from "../../session";
import { JobTable, jobDuration } from "./table";

const STATES: JobStatus[] = ["queued", "waiting", "running", "error", "canceled", "success"];

export function Jobs() {
  const [status, setStatus] = useState<JobStatus>();
  const { after, pager } = useCursor(status ?? "");
  const page = useApi("list_jobs", { query: { status, limit: PAGE_SIZE, after } });
  return (
    <>
      <Title
        text="Jobs"
        badge={<span className="quiet">{page.data && count(page.data.total, "job")}</span>}
      >
        <select
          aria-label="State"
          onChange={({ target }) => setStatus(STATES.find((state) => state === target.value))}
        >
          <option>Any state</option>
          {STATES.map((state) => (
            <option key={state}>{state}</option>
          ))}
        </select>
      </Title>
      <Await loaded={page}>
        {({ items, next }) => (
          <>
            <JobTable jobs={items} />
            {pager(next)}
          </>
        )}
      </Await>
    </>
  );
}

export function JobPage({ id }: { id: number }) {
  const loaded = useJobs([id]);
  const mayUndo = allows(useSession().instances, "manage") && !!loaded.data?.[0].ended;
  return (
    <>
      <Title text={`Job ${id}`}>{mayUndo && <ActionButton action={undo(id)} />}</Title>
      <Await loaded={loaded}>
        {(jobs) => (
          <>
            <Facts
              facts={{
                User: userName(jobs[0].user),
                Submitted: dateTime(jobs[0].received),
                Duration: jobDuration(jobs[0]),
              }}
            />
            <div className="card">
              <Progress jobs={jobs} />
            </div>
          </>
        )}
      </Await>
    </>
  );
}

const undo = (job_id: number) =>
  action("undo_job", { verb: "Undo", title: `Undo job ${job_id}`, path: { job_id } });
