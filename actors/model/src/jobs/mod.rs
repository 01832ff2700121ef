//! Jobs and their records, with their locks, steps and plans.

pub mod hook_plan;
pub mod locks;
mod origin;
pub mod plan;
pub mod steps;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub use self::origin::Origin;
use crate::errors::{Fault, FaultCode};
use crate::ids::{JobAttempt, JobId};
use crate::jobs::steps::{PlanRecord, StepAction, StepRecord};
use crate::opcodes::{JobStatus, OpRequest};
use crate::rpc::progress::{Activity, Progress};
use crate::units::Timestamp;

/// The kind of a line in a job's log.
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
    /// The path of a socket through which a program can interrupt a test delay.
    DelayTest,
}

impl LogKind {
    /// The kind that Ganeti uses for a line about the progress of this activity.
    #[must_use]
    pub fn from_activity(activity: Activity) -> Self {
        match activity {
            Activity::Wipe { .. }
            | Activity::Copy { .. }
            | Activity::Resync { .. }
            | Activity::Dump { .. }
            | Activity::Download => Self::Info,
            Activity::LiveCopy
            | Activity::Replication
            | Activity::Compare
            | Activity::Migration
            | Activity::Backup
            | Activity::Restore
            | Activity::RepositoryScan => Self::Message,
        }
    }

    /// The name of the kind. `info` and `warning` are Gantry's; Ganeti reports both as `message`.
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
    /// The line's number within the job, from 1. A line is never logged twice.
    pub serial: u64,
    pub at: Timestamp,
    pub kind: LogKind,
    pub text: String,
    /// The data behind the text, if the line reports progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Box<Progress>>,
}

/// An opcode in a job.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpRecord {
    pub input: OpRequest,
    /// `Waiting` is never stored.
    pub status: JobStatus,
    /// Set once the opcode has succeeded.
    pub result: Option<serde_json::Value>,
    /// What its steps have added to the configuration. A rollback may have removed it again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub created: Vec<crate::objects::Created>,
    /// Set once the opcode has failed.
    pub fault: Option<Fault>,
    pub log: Vec<LogLine>,
    /// When it began to wait for locks.
    pub start: Option<Timestamp>,
    /// When it acquired its locks.
    pub exec: Option<Timestamp>,
    /// When it ended.
    pub end: Option<Timestamp>,
    /// The logical unit's plan; erased when the job ends.
    pub plan: Option<PlanRecord>,
    /// The steps started so far; erased when the job ends.
    pub steps: Vec<StepRecord>,
    /// While the steps are being rolled back, the fault that caused the rollback.
    pub rolling_back: Option<Fault>,
    /// The new priority, if it was changed after submission. `input` keeps the original one.
    pub priority: Option<i8>,
}

impl OpRecord {
    /// The result as clients see it. A failure has Ganeti's error format: the class, the message
    /// and, for a prerequisite error, the error code.
    #[must_use]
    pub fn ganeti_result(&self) -> Value {
        match &self.fault {
            None => self.result.clone().unwrap_or_default(),
            Some(fault) if fault.is_canceled_by_cluster() => {
                json!(format!("Job canceled: {}", fault.one_line()))
            }
            Some(fault) if fault.code == FaultCode::Canceled => {
                let suffix = fault.cause().map(|cause| format!(": {cause}")).unwrap_or_default();
                json!(format!("Job canceled by request{suffix}"))
            }
            Some(fault) if fault.code == FaultCode::HooksAbort => {
                let scripts =
                    fault.hooks.iter().map(|hook| json!([hook.node, hook.script, hook.output]));
                json!(["HooksAbort", [scripts.collect::<Vec<Value>>()]])
            }
            Some(fault) if fault.prerequisite => {
                json!(["OpPrereqError", [fault.one_line(), fault.code.as_str()]])
            }
            Some(fault) => json!(["OpExecError", [fault.one_line()]]),
        }
    }

    /// The opcode's current priority.
    #[must_use]
    pub fn priority(&self) -> i8 {
        self.priority.unwrap_or(self.input.common.priority)
    }
}

/// The stored record of a job.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JobRecord {
    pub id: JobId,
    pub ops: Vec<OpRecord>,
    /// When it was submitted.
    pub received: Timestamp,
    /// Whether the job ID has been released to the client. Until then the job does not start, and
    /// it eventually expires, because the client may have given up.
    pub acknowledged: bool,
    /// When its first opcode began.
    pub start: Option<Timestamp>,
    /// When it ended.
    pub end: Option<Timestamp>,
    /// How often the job has been placed on an actor.
    pub attempt: JobAttempt,
    /// Whether cancellation has been requested.
    pub cancel: bool,
    /// Whether the cancellation also ends the current opcode, at its next safe step.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub kill: bool,
}

/// The jobs that an opcode has submitted, from its stored result. Accepts any opcode's result.
pub fn follow_up_jobs(result: &serde_json::Value) -> impl Iterator<Item = JobId> {
    let submitted = crate::opcodes::SubmittedJobs::deserialize(result).ok();
    let jobs = submitted.filter(|_| result.is_object()).map(|submitted| submitted.jobs);
    jobs.into_iter().flatten().map(|job| job.id)
}

impl JobRecord {
    /// Whether the job is still queued and its client has not received its ID.
    #[must_use]
    pub fn is_unacknowledged(&self) -> bool {
        !self.acknowledged && self.start.is_none() && self.status() == JobStatus::Queued
    }

    /// The input of each opcode. Each reason trail gets a last entry for the opcode itself, with
    /// the job ID and the opcode's index. That entry is derived here, where the job ID is known.
    #[must_use]
    pub fn inputs(&self) -> Vec<Value> {
        let inputs = self.ops.iter().enumerate().map(|(index, op)| {
            let mut fields = op.input.input_fields();
            let name = op.input.op.op_id().trim_start_matches("OP_").to_lowercase();
            let source = format!("gnt:opcode:{name}");
            let position = format!("job={};index={index}", self.id);
            if let Some(Value::Array(trail)) = fields.get_mut("reason") {
                trail.push(json!([source, position, self.received.0.saturating_mul(1_000)]));
            }
            fields
        });
        inputs.collect()
    }

    /// The job's status, derived from its opcodes.
    #[must_use]
    pub fn status(&self) -> JobStatus {
        JobStatus::from_opcodes(self.ops.iter().map(|op| op.status))
    }

    /// Whether the job is waiting for a guest (see [`StepAction::awaits_guest`]) or for a long
    /// transfer. Canceling the job ends that wait.
    #[must_use]
    pub fn awaits_guest(&self) -> bool {
        let running = self.ops.iter().find(|op| op.status == JobStatus::Running);
        let last = running.filter(|op| op.rolling_back.is_none()).and_then(|op| op.steps.last());
        let action = last.filter(|last| last.result.is_none()).map(|last| &last.step.action);
        action.is_some_and(|action| action.awaits_guest().is_some() || action.is_polled())
    }

    /// Describes the state that a cancellation left behind; `None` if the job had changed nothing.
    #[must_use]
    pub fn cancel_detail(&self) -> Option<String> {
        let mut faults = self.ops.iter().filter_map(|op| op.fault.as_ref());
        faults.find(|fault| fault.code == FaultCode::Canceled)?.cause()
    }

    /// The job's priority: the most urgent one among its unfinished opcodes.
    #[must_use]
    pub fn priority(&self) -> i8 {
        self.ops
            .iter()
            .filter(|op| !op.status.is_final())
            .map(OpRecord::priority)
            .min()
            .unwrap_or_default()
    }

    /// A copy for views, without plans (which only the logical unit understands) and without the
    /// bytes of secrets, sealed or not.
    #[must_use]
    pub fn redacted(&self) -> Self {
        let mut record = self.clone();
        for op in &mut record.ops {
            op.plan = None;
            op.input.op.redact();
            for step in &mut op.steps {
                step.step.action = step.step.action.redacted();
                step.step.undo = step.step.undo.as_ref().map(StepAction::redacted);
            }
        }
        record
    }

    /// The highest serial in its log; 0 if it is empty.
    #[must_use]
    pub fn log_serial(&self) -> u64 {
        self.ops.iter().flat_map(|op| &op.log).map(|line| line.serial).max().unwrap_or_default()
    }

    /// Who or what has submitted the job.
    #[must_use]
    pub fn origin(&self) -> &Origin {
        self.ops.first().map_or(&Origin::Program, |op| &op.input.common.origin)
    }

    /// The summaries of the job's opcodes, as shown in job lists.
    #[must_use]
    pub fn summary(&self) -> String {
        let parts: Vec<String> = self.ops.iter().map(|op| op.input.op.summary()).collect();
        parts.join(",")
    }
}
