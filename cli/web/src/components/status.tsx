import type { ReactNode } from "react";
import type { InstanceStatus, JobStatus, StepStatus, WorkflowStatus } from "../api/types";

type Tone = "good" | "warn" | "bad" | "busy" | "plain";

/** A text with its color. */
export type State = [string, Tone];

export const Dot = ({ state: [text, tone] }: { state: State }) => (
  <span className={`dot ${tone}`} role="img" aria-label={text} title={text} />
);

export const Badge = ({ tone, children }: { tone: Tone; children: ReactNode }) => (
  <span className={`badge ${tone}`}>{children}</span>
);

export const Tags = ({ tags }: { tags: string[] }) =>
  tags.length > 0 && (
    <span className="tags">
      {tags.map((tag) => (
        <span key={tag}>{tag}</span>
      ))}
    </span>
  );

export const INSTANCE_STATES: Record<InstanceStatus, State> = {
  running: ["running", "good"],
  suspended: ["suspended", "plain"],
  stopped: ["stopped", "plain"],
  offline: ["offline", "plain"],
  stopped_by_guest: ["shut down from inside", "plain"],
  failed: ["down, should run", "bad"],
  unexpectedly_running: ["runs, should be stopped", "bad"],
  wrong_node: ["on the wrong node", "bad"],
  node_down: ["node is down", "bad"],
  node_offline: ["node is offline", "bad"],
  unknown: ["unknown", "warn"],
};

export function InstanceState({ status }: { status: InstanceStatus }) {
  const [text, tone] = INSTANCE_STATES[status];
  return <Badge tone={tone}>{text}</Badge>;
}

type WorkStatus = JobStatus | StepStatus | WorkflowStatus;

const WORK_TONES: Partial<Record<WorkStatus, Tone>> = {
  success: "good",
  succeeded: "good",
  done: "good",
  error: "bad",
  failed: "bad",
  running: "busy",
  starting: "busy",
  waiting: "warn",
  paused: "warn",
  canceling: "warn",
  aborting: "warn",
};

export const WorkState = ({ status }: { status: WorkStatus }) => (
  <Badge tone={WORK_TONES[status] ?? "plain"}>{status}</Badge>
);

type MeterProps = {
  name: string;
  used?: number | null;
  total?: number | null;
  format: (amount: number) => string;
};

export function Meter({ name, used, total, format }: MeterProps) {
  if (used == null || !total) {
    return <span className="quiet">{total == null ? "unknown" : format(total)}</span>;
  }
  const share = Math.max(0, Math.min(used / total, 1));
  const text = `${format(used)} of ${format(total)}`;
  return (
    <div
      className="meter"
      role="meter"
      aria-label={name}
      aria-valuenow={Math.round(share * 100)}
      aria-valuetext={text}
    >
      <div className={share > 0.9 ? "bad" : share > 0.75 ? "warn" : "busy"}>
        <div style={{ width: `${share * 100}%` }} />
      </div>
      {text}
    </div>
  );
}
