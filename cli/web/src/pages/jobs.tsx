import { useState } from "preact/hooks";
import { type JobItem, type Page, query } from "../api";
import { count, dateTime, duration, link } from "../format";
import { useJob, useLive } from "../live";
import { Await, Facts, Table, Title, usePager } from "../components";
import { JobState, Progress } from "../progress";

const jobDuration = (job: JobItem) => job.started && job.ended && duration(job.started, job.ended);

const COLUMNS = {
  Job: (job: JobItem) => <a href={link("jobs", job.id)}>Job {job.id}</a>,
  State: (job: JobItem) => <JobState status={job.status} />,
  Operation: (job: JobItem) => job.summary,
  User: (job: JobItem) => job.user,
  Submitted: (job: JobItem) => dateTime(job.received),
  Duration: jobDuration,
};

const SELECTIONS: Record<string, string[]> = {
  all: [],
  unfinished: ["queued", "waiting", "running", "canceling"],
  failed: ["error"],
};

export const JobTable = ({ items }: { items: JobItem[] }) =>
  items.length ? (
    <Table name="Jobs" rows={items} id={(job) => job.id} columns={COLUMNS} />
  ) : (
    <p class="card quiet">There are no jobs.</p>
  );

export function Jobs() {
  const [selection, setSelection] = useState("all");
  const conditions = SELECTIONS[selection].map((status) => ["==", "status", status]);
  const filter = conditions.length ? JSON.stringify(["|", ...conditions]) : null;
  const { after, buttons } = usePager(selection);
  const page = useLive<Page<JobItem>>(`jobs${query({ limit: 50, filter, after })}`, ["job"]);
  return (
    <>
      <Title text="Jobs">
        {Object.keys(SELECTIONS).map((name) => (
          <button
            class="capital"
            aria-pressed={selection === name}
            onClick={() => setSelection(name)}
          >
            {name}
          </button>
        ))}
      </Title>
      <Await loaded={page}>
        {({ items, total, next }) => (
          <>
            <p class="quiet">{count(total, "job")}</p>
            {total > 0 && <JobTable items={items} />}
            {buttons(next)}
          </>
        )}
      </Await>
    </>
  );
}

export const JobPage = ({ id }: { id: string }) => (
  <>
    <Title text={`Job ${id}`} />
    <Await loaded={useJob(encodeURIComponent(id))}>
      {(job) => (
        <>
          <Facts
            facts={{
              User: job.user,
              Submitted: dateTime(job.received),
              Duration: jobDuration(job) || "–",
            }}
          />
          <div class="card">
            <Progress job={job} />
          </div>
        </>
      )}
    </Await>
  </>
);
