//! Converts the cluster's types to those of the API.

use gantry_api as api;
use gantry_client::wording::explain_fault;
use gantry_client::wording::with_gantry_names;
use gantry_client::wording::{describe_change, job_title, opcode_title};
use gantry_model::config::CaptureMode;
use gantry_model::jobs::locks::LockMode;
use gantry_model::jobs::plan::{JobPlan, OpPlan, PlannedChange, PlannedLock, PlannedStep};
use gantry_model::jobs::steps::{StepRecord, StepResult};
use gantry_model::jobs::{JobRecord, OpRecord};
use gantry_model::opcodes::{JobStatus, SubmittedJobs};
use gantry_model::rpc::progress::Progress;
use gantry_model::units::Timestamp;
use serde::Deserialize as _;
use serde_json::Value;

use crate::auth::rights::Right;
use crate::response::error_code;
use crate::tables::text;

pub(super) fn time(at: Timestamp) -> api::Time {
    api::Time::from_micros(at.0)
}

/// Unwraps the encoding of a struct.
pub(super) fn object(value: Value) -> api::Object {
    let Value::Object(fields) = value else { unreachable!("a struct is encoded as an object") };
    fields
}

pub(super) fn right(level: Right) -> api::Right {
    match level {
        Right::List => api::Right::List,
        Right::Read => api::Right::Read,
        Right::Operate => api::Right::Operate,
        Right::Manage => api::Right::Manage,
        Right::Write => api::Right::Write,
    }
}

pub(super) fn texts(values: impl IntoIterator<Item = impl ToString>) -> Vec<String> {
    values.into_iter().map(|value| value.to_string()).collect()
}

pub(super) fn consistency(mode: CaptureMode) -> api::Consistency {
    match mode {
        CaptureMode::Stopped => api::Consistency::Stopped,
        CaptureMode::Frozen => api::Consistency::Frozen,
        CaptureMode::Running => api::Consistency::Running,
    }
}

/// Writes the values of parameters as the command line takes them.
pub(super) fn parameters(values: api::Object) -> api::Parameters {
    let as_text = |value: &Value| if value.is_null() { String::new() } else { text(value) };
    values.into_iter().map(|(name, value)| (name, as_text(&value))).collect()
}

pub(super) fn job(record: &JobRecord) -> api::Job {
    let item = api::JobItem {
        id: record.id.0,
        status: job_status(record.status()),
        title: job_title(record.ops.iter().map(|op| op.input.op.summary())),
        summary: record.summary(),
        user: record.origin().user().map(str::to_owned),
        received: time(record.received),
        started: record.start.map(time),
        ended: record.end.map(time),
    };
    let results =
        record.ops.iter().filter_map(|op| op.result.as_ref().filter(|result| result.is_object()));
    let submitted = results.filter_map(|result| SubmittedJobs::deserialize(result).ok());
    let follow_ups = submitted.flat_map(|submitted| submitted.jobs).map(|job| job.id.0).collect();
    let succeeded = record.ops.iter().filter(|op| op.status == JobStatus::Success);
    let created = succeeded.flat_map(super::created::by_opcode).collect();
    api::Job { item, ops: record.ops.iter().map(op).collect(), follow_ups, created }
}

pub(super) fn job_status(status: JobStatus) -> api::JobStatus {
    match status {
        JobStatus::Queued => api::JobStatus::Queued,
        JobStatus::Waiting => api::JobStatus::Waiting,
        JobStatus::Canceling => api::JobStatus::Canceling,
        JobStatus::Running => api::JobStatus::Running,
        JobStatus::Canceled => api::JobStatus::Canceled,
        JobStatus::Success => api::JobStatus::Success,
        JobStatus::Error => api::JobStatus::Error,
    }
}

fn op(record: &OpRecord) -> api::Op {
    let log = record.log.iter().map(|line| api::LogLine {
        serial: line.serial,
        time: time(line.at),
        kind: line.kind.as_str().to_owned(),
        text: with_gantry_names(&line.text),
        share_done: line.progress.as_deref().and_then(share_done),
    });
    let error = record.fault.as_ref().map(|fault| api::Failure {
        code: error_code(fault).to_owned(),
        detail: with_gantry_names(&if fault.hooks.is_empty() {
            explain_fault(fault)
        } else {
            fault.one_line()
        }),
    });
    api::Op {
        title: opcode_title(&record.input.op.summary()),
        summary: record.input.op.summary(),
        status: job_status(record.status),
        input: object(record.input.input_fields()),
        result: record.result.clone().unwrap_or_default(),
        error,
        steps: record.steps.iter().map(step).collect(),
        log: log.collect(),
    }
}

fn step(record: &StepRecord) -> api::Step {
    let status = match (&record.result, &record.undone) {
        (_, Some(_)) => api::StepStatus::Undone,
        (None, _) => api::StepStatus::Running,
        (Some(StepResult::Done(_)), _) => api::StepStatus::Done,
        (Some(StepResult::Failed(_)), _) => api::StepStatus::Failed,
    };
    api::Step { name: record.step.name.clone(), status }
}

pub(crate) fn plan(plan: JobPlan) -> api::Plan {
    api::Plan { changed: true, ops: plan.ops.into_iter().map(planned_op).collect() }
}

fn planned_op(plan: OpPlan) -> api::PlannedOp {
    let stages = plan.locks.into_iter().map(|stage| stage.into_iter().map(planned_lock).collect());
    let submitted = plan.submits.iter().flat_map(|job| &job.ops);
    api::PlannedOp {
        title: opcode_title(&plan.summary),
        summary: plan.summary,
        locks: stages.collect(),
        nodes: plan.nodes,
        steps: plan.steps.into_iter().map(planned_step).collect(),
        changes: plan.changes.into_iter().map(change).collect(),
        submits: submitted.map(|request| opcode_title(&request.op.summary())).collect(),
        notes: plan.notes,
    }
}

fn planned_lock(PlannedLock { name, mode }: PlannedLock) -> api::PlannedLock {
    let mode = match mode {
        LockMode::Shared => api::LockMode::Shared,
        LockMode::Exclusive => api::LockMode::Exclusive,
    };
    api::PlannedLock { name, mode }
}

fn planned_step(step: PlannedStep) -> api::PlannedStep {
    let PlannedStep { name, action, node, undo, may_fail } = step;
    api::PlannedStep { name, action, node, undo, may_fail }
}

pub(super) fn change(planned: PlannedChange) -> api::Change {
    let texts = describe_change(&planned);
    let PlannedChange { object, field, before, after } = planned;
    api::Change { object: object.to_string(), field, before, after, texts }
}

fn share_done(progress: &Progress) -> Option<f64> {
    let total = progress.total.filter(|total| *total > 0)?;
    Some(progress.done.min(total) as f64 / total as f64)
}
