import type { JobItem } from "../../api/types";
import { WorkState } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { dateTime, duration, link, userName } from "../../format";

export const jobDuration = ({ started, ended }: JobItem) =>
  started && ended && duration(Date.parse(ended) - Date.parse(started));

const COLUMNS: Column<JobItem>[] = [
  { title: "Operation", cell: (job) => <a href={link("jobs", job.id)}>{job.title}</a> },
  { title: "State", phone: "beside-name", cell: (job) => <WorkState status={job.status} /> },
  { title: "Job", cell: (job) => job.id },
  { title: "User", phone: "untitled", cell: (job) => userName(job.user) },
  { title: "Submitted", phone: "untitled", cell: (job) => dateTime(job.received) },
  { title: "Duration", phone: "hidden", cell: jobDuration },
];

export const JobTable = ({ jobs }: { jobs: JobItem[] }) => (
  <Table name="Jobs" rows={jobs} rowId={(job) => `${job.id}`} columns={COLUMNS} />
);
