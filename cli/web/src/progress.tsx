// A job with its steps and its log.
import { useState } from "preact/hooks";
import { type Job, type Op, request } from "./api";
import { Badge, Problem, usePermission } from "./components";

const TONES: Record<string, string> = {
  success: "good",
  done: "good",
  error: "bad",
  failed: "bad",
  running: "busy",
  waiting: "warn",
  canceling: "warn",
};

export const JobState = ({ status }: { status: string }) => (
  <Badge tone={TONES[status] ?? "plain"}>{status}</Badge>
);

function Opcode({ op }: { op: Op }) {
  return (
    <section>
      <h2 class="small">
        {op.summary} <JobState status={op.status} />
      </h2>
      <Problem text={op.error?.detail} />
      <ol class="steps">
        {op.steps.map((step) => (
          <li>
            {step.name} <JobState status={step.status} />
          </li>
        ))}
      </ol>
      {op.log.length > 0 && (
        <pre role="log" aria-label={`Log of ${op.summary}`}>
          {op.log.map((line) => `${new Date(line.time).toLocaleTimeString()}  ${line.text}\n`)}
        </pre>
      )}
    </section>
  );
}

export function Progress({ job }: { job: Job }) {
  const [answer, setAnswer] = useState<string>();
  const mayCancel = usePermission("cluster", "write") && !job.ended;
  const cancel = () =>
    request<{ text: string }>(`jobs/${job.id}`, { method: "DELETE" }).then(
      (result) => setAnswer(result.text),
      (error) => setAnswer(error.message),
    );
  return (
    <>
      <div class="row">
        <p role="status">
          Job {job.id}: <JobState status={job.status} /> {answer}
        </p>
        {mayCancel && (
          <button type="button" onClick={cancel}>
            Cancel the job
          </button>
        )}
      </div>
      {!job.ended && <progress aria-label="The job is in progress" />}
      {job.ops.map((op) => (
        <Opcode op={op} />
      ))}
    </>
  );
}
