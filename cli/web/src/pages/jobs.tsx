import { useState } from "preact/hooks";
import { type JobItem, type Page, query } from "../api";
import { count, duration, link, moment } from "../format";
import { useJob, useLive } from "../live";
import { Await, Facts, Table, Title, usePager } from "../parts";
import { JobState, Progress } from "../progress";

const took = (it: JobItem) => it.started && it.ended && duration(it.started, it.ended);

const COLUMNS = {
  Job: (it: JobItem) => <a href={link("jobs", it.id)}>Job {it.id}</a>,
  State: (it: JobItem) => <JobState status={it.status} />,
  Operation: (it: JobItem) => it.summary,
  User: (it: JobItem) => it.user,
  Submitted: (it: JobItem) => moment(it.received),
  Duration: took,
};

const SELECTIONS: Record<string, string[]> = {
  all: [],
  unfinished: ["queued", "waiting", "running", "canceling"],
  failed: ["error"],
};

export const JobTable = ({ items }: { items: JobItem[] }) =>
  items.length ? (
    <Table name="Jobs" rows={items} id={(it) => it.id} columns={COLUMNS} />
  ) : (
    <p class="card quiet">There are no jobs.</p>
  );

export function Jobs() {
  const [shown, show] = useState("all");
  const tests = SELECTIONS[shown].map((status) => ["==", "status", status]);
  const filter = tests.length ? JSON.stringify(["|", ...tests]) : null;
  const { after, buttons } = usePager(shown);
  const page = useLive<Page<JobItem>>(`jobs${query({ limit: 50, filter, after })}`, ["job"]);
  return (
    <>
      <Title text="Jobs">
        {Object.keys(SELECTIONS).map((it) => (
          <button class="capital" aria-pressed={shown === it} onClick={() => show(it)}>
            {it}
          </button>
        ))}
      </Title>
      <Await it={page}>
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
    <Await it={useJob(encodeURIComponent(id))}>
      {(job) => (
        <>
          <Facts
            of={{ User: job.user, Submitted: moment(job.received), Duration: took(job) || "–" }}
          />
          <div class="card">
            <Progress job={job} />
          </div>
        </>
      )}
    </Await>
  </>
);
