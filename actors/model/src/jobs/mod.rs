//! Jobs and their records (rows Q20–Q24), with their locks, steps and plans.

pub mod hook_plan;
pub mod locks;
pub mod plan;
pub mod steps;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::errors::{Fault, FaultCode};
use crate::ids::{JobAttempt, JobId};
use crate::jobs::steps::{Act, PlanRecord, StepRecord};
use crate::opcodes::{JobStatus, OpRequest};
use crate::rpc::progress::{Activity, Progress};
use crate::units::Timestamp;

/// Kind of a line in a job's log (Q38).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum LogKind {
    /// Plain progress.
    Message,
    /// Shown as ` - INFO:`.
    Info,
    /// Shown as ` - WARNING:`.
    Warning,
    /// A socket by which a delay can be cut short, for programs.
    DelayTest,
}

impl LogKind {
    /// The kind that Ganeti uses for a line about the progress of this activity.
    #[must_use]
    pub fn of_progress(activity: Activity) -> Self {
        match activity {
            Activity::Wipe { .. }
            | Activity::Copy { .. }
            | Activity::Resync { .. }
            | Activity::Dump { .. }
            | Activity::Download => Self::Info,
            Activity::LiveCopy
            | Activity::Compare
            | Activity::Migration
            | Activity::Backup
            | Activity::Restore
            | Activity::RepositoryScan => Self::Message,
        }
    }

    /// Ours for information and warnings, which Ganeti tells as `message`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Message => "message",
            Self::Info => "info",
            Self::Warning => "warning",
            Self::DelayTest => "delay-test",
        }
    }
}

/// A line in a job's log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LogLine {
    /// Counts through the job, from 1; a line is never said twice.
    pub serial: u64,
    pub at: Timestamp,
    pub kind: LogKind,
    pub text: String,
    /// The data behind the text, if the line reports progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Box<Progress>>,
}

/// An opcode in a job (Q22).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpRecord {
    pub input: OpRequest,
    /// Its state. `Waiting` is never stored.
    pub status: JobStatus,
    /// Its answer, JSON, once it is done.
    pub result: Option<serde_json::Value>,
    /// Its failure, once it has failed.
    pub fault: Option<Fault>,
    pub log: Vec<LogLine>,
    /// When it began to wait for locks.
    pub start: Option<Timestamp>,
    /// When it had its locks.
    pub exec: Option<Timestamp>,
    /// When it ended.
    pub end: Option<Timestamp>,
    /// What was decided; erased at the job's end.
    pub plan: Option<PlanRecord>,
    /// What was done; erased at the job's end.
    pub steps: Vec<StepRecord>,
    /// Set while its steps are being taken back: why.
    pub unwinding: Option<Fault>,
    /// Its urgency, if that was changed after it was submitted (Q31); what was submitted stays in
    /// `input`.
    pub priority: Option<i8>,
}

impl OpRecord {
    /// Its answer; of one that failed the failure in the form that Ganeti has for errors: class,
    /// text, and the type of an error that was found before anything was done.
    #[must_use]
    pub fn shown_result(&self) -> Value {
        match &self.fault {
            None => self.result.clone().unwrap_or_default(),
            Some(fault) if fault.code == FaultCode::Canceled => {
                let left = fault.cause().map(|cause| format!(": {cause}")).unwrap_or_default();
                json!(format!("Job canceled by request{left}"))
            }
            Some(fault) if fault.code == FaultCode::HooksAbort => {
                let scripts = fault.hooks.iter().map(|f| json!([f.node, f.script, f.output]));
                json!(["HooksAbort", [scripts.collect::<Vec<Value>>()]])
            }
            Some(fault) if fault.prerequisite => {
                json!(["OpPrereqError", [fault.one_line(), fault.code.as_str()]])
            }
            Some(fault) => json!(["OpExecError", [fault.one_line()]]),
        }
    }

    /// Its urgency now.
    #[must_use]
    pub fn priority(&self) -> i8 {
        self.priority.unwrap_or(self.input.common.priority)
    }
}

/// A job (Q23).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JobRecord {
    pub id: JobId,
    pub ops: Vec<OpRecord>,
    /// When it was submitted.
    pub received: Timestamp,
    /// Whether its client was to get its id. A job does not start before that, and expires without
    /// it: the client may have given up.
    pub acknowledged: bool,
    /// When its first opcode began.
    pub start: Option<Timestamp>,
    /// When it ended.
    pub end: Option<Timestamp>,
    /// How often it has been placed.
    pub attempt: JobAttempt,
    /// Whether it has been asked to stop.
    pub cancel: bool,
}

/// The jobs that an opcode has submitted, from its stored result. Any opcode's result may be given.
pub fn follow_ups(result: &serde_json::Value) -> impl Iterator<Item = JobId> {
    let submitted = crate::opcodes::SubmittedJobs::deserialize(result).ok();
    let jobs = submitted.filter(|_| result.is_object()).map(|submitted| submitted.jobs);
    jobs.into_iter().flatten().map(|job| job.id)
}

impl JobRecord {
    /// Whether nobody was told of it, and it has not begun.
    #[must_use]
    pub fn is_unanswered(&self) -> bool {
        !self.acknowledged && self.start.is_none() && self.status() == JobStatus::Queued
    }

    /// What was asked for, by opcode. The reason trail of each ends with the opcode itself, in its
    /// place of the job (Q42); that is derived, because only here the number is known.
    #[must_use]
    pub fn inputs(&self) -> Vec<Value> {
        let inputs = self.ops.iter().enumerate().map(|(index, op)| {
            let mut fields = op.input.input_fields();
            let name = op.input.op.op_id().trim_start_matches("OP_").to_lowercase();
            let source = format!("gnt:opcode:{name}");
            let place = format!("job={};index={index}", self.id);
            if let Some(Value::Array(trail)) = fields.get_mut("reason") {
                trail.push(json!([source, place, self.received.0.saturating_mul(1_000)]));
            }
            fields
        });
        inputs.collect()
    }

    /// Its state (Q21).
    #[must_use]
    pub fn status(&self) -> JobStatus {
        JobStatus::of_job(self.ops.iter().map(|op| op.status))
    }

    /// Whether it waits for a guest, as [`Act::awaits_guest`] says, or for a long transfer.
    /// It stops waiting when it is canceled.
    #[must_use]
    pub fn awaits_guest(&self) -> bool {
        let running = self.ops.iter().find(|op| op.status == JobStatus::Running);
        let last = running.filter(|op| op.unwinding.is_none()).and_then(|op| op.steps.last());
        let act = last.filter(|last| last.result.is_none()).map(|last| &last.step.act);
        act.is_some_and(|act| act.awaits_guest().is_some() || act.is_continued())
    }

    /// What was left when it was canceled while it acted, for people; nothing if it had not begun.
    #[must_use]
    pub fn left_by_cancel(&self) -> Option<String> {
        let mut faults = self.ops.iter().filter_map(|op| op.fault.as_ref());
        faults.find(|fault| fault.code == FaultCode::Canceled)?.cause()
    }

    /// Its urgency: the highest of its unfinished opcodes (Q30).
    #[must_use]
    pub fn priority(&self) -> i8 {
        self.ops
            .iter()
            .filter(|op| !op.status.is_final())
            .map(OpRecord::priority)
            .min()
            .unwrap_or_default()
    }

    /// As views get it: without plans, which only the unit understands, and without the bytes of
    /// secrets, sealed or not.
    #[must_use]
    pub fn redacted(&self) -> Self {
        let mut record = self.clone();
        for op in &mut record.ops {
            op.plan = None;
            op.input.op.redact();
            for step in &mut op.steps {
                step.step.act = step.step.act.redacted();
                step.step.undo = step.step.undo.as_ref().map(Act::redacted);
            }
        }
        record
    }

    /// The highest serial in its log; 0 if it is empty.
    #[must_use]
    pub fn log_serial(&self) -> u64 {
        self.ops.iter().flat_map(|op| &op.log).map(|line| line.serial).max().unwrap_or_default()
    }

    /// As in job lists: the summaries of its opcodes.
    #[must_use]
    pub fn summary(&self) -> String {
        let parts: Vec<String> = self.ops.iter().map(|op| op.input.op.summary()).collect();
        parts.join(",")
    }
}
