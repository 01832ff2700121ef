import { useState } from "react";
import { call, messageOf } from "../api/client";
import type { Job, JobStatus, Op } from "../api/types";
import { capitalize, clock, count } from "../format";
import { useClusterRight } from "../session";
import { JobBar } from "./job-bar";
import { Problem } from "./loading";
import { WorkState } from "./status";

/** Ganeti's commands print these before a line. */
const LOG_MARKER = /^\s*(\* |- (INFO: )?)/;

/** The steps and logs of jobs that belong together. */
export function Progress({ jobs }: { jobs: Job[] }) {
  const [answer, setAnswer] = useState<string>();
  const unfinished = jobs.filter((job) => !job.ended);
  const mayCancel = useClusterRight("write") && unfinished.length > 0;

  const cancel = () =>
    Promise.all(unfinished.map((job) => call("cancel_job", { path: { job_id: job.id } }))).then(
      (results) => setAnswer(results.find((result) => !result.is_canceled)?.text),
      (error) => setAnswer(messageOf(error)),
    );

  return (
    <>
      <div className="row">
        <p role="status">
          {jobs.length === 1 ? `Job ${jobs[0].id}` : count(jobs.length, "job")}:{" "}
          <WorkState status={overallStatus(jobs)} /> {answer}
        </p>
        {mayCancel && (
          <button type="button" onClick={cancel}>
            Cancel the {unfinished.length === 1 ? "job" : "jobs"}
          </button>
        )}
      </div>
      {unfinished.length > 0 && <JobBar job={jobs.length === 1 ? jobs[0] : undefined} />}
      {jobs.flatMap((job) =>
        job.ops.map((op, index) => <Operation key={`${job.id} ${index}`} op={op} />),
      )}
    </>
  );
}

export function overallStatus(jobs: Job[]): JobStatus {
  const precedence = ["running", "canceling", "waiting", "queued", "error", "canceled"] as const;
  return precedence.find((status) => jobs.some((job) => job.status === status)) ?? "success";
}

const Operation = ({ op }: { op: Op }) => (
  <section>
    <h2 className="small">
      {op.title} <WorkState status={op.status} />
    </h2>
    <Problem text={op.error?.detail} />
    <ol className="steps">
      {op.steps.map((step, index) => (
        <li key={index}>
          {capitalize(step.name)} <WorkState status={step.status} />
        </li>
      ))}
    </ol>
    {op.log.length > 0 && (
      <pre role="log" aria-label={`Log: ${op.title}`}>
        {op.log.map((line) => `${clock(line.time)}  ${line.text.replace(LOG_MARKER, "")}\n`)}
      </pre>
    )}
  </section>
);
