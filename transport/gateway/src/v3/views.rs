//! Converts the cluster's types to those of the API.

use gantry_api as api;
use gantry_model::jobs::locks::LockMode;
use gantry_model::jobs::plan::{JobPlan, OpPlan, PlannedChange, PlannedLock, PlannedStep};
use gantry_model::jobs::steps::{StepRecord, StepResult};
use gantry_model::jobs::{JobRecord, OpRecord};
use gantry_model::opcodes::JobStatus;
use gantry_model::units::Timestamp;
use gantry_model::verify::{Finding, ObjectType};
use serde_json::Value;

use super::jobs::user_of;
use crate::auth::rights::Level;

pub(super) fn time(at: Timestamp) -> api::Time {
    api::Time::from_micros(at.0)
}

/// Unwraps the encoding of a struct.
pub(super) fn object(value: Value) -> api::Object {
    let Value::Object(fields) = value else { unreachable!("a struct is encoded as an object") };
    fields
}

pub(super) fn right(level: Level) -> api::Right {
    match level {
        Level::List => api::Right::List,
        Level::Read => api::Right::Read,
        Level::Operate => api::Right::Operate,
        Level::Write => api::Right::Write,
    }
}

pub(super) fn finding(Finding { object, problem, since, cause }: Finding) -> api::Finding {
    api::Finding {
        code: problem.code.as_str().to_owned(),
        severity: if problem.is_error { api::Severity::Error } else { api::Severity::Warning },
        object_type: match problem.code.object_type() {
            ObjectType::Cluster => api::ObjectType::Cluster,
            ObjectType::Group => api::ObjectType::Group,
            ObjectType::Node => api::ObjectType::Node,
            ObjectType::Instance => api::ObjectType::Instance,
            ObjectType::Repository => api::ObjectType::Repository,
        },
        object,
        text: problem.text,
        fix: problem.fix,
        since: since.map(time),
        cause,
    }
}

pub(super) fn job(record: &JobRecord) -> api::Job {
    let item = api::JobItem {
        id: record.id.0,
        status: job_status(record.status()),
        summary: record.summary(),
        user: user_of(record).map(str::to_owned),
        received: time(record.received),
        started: record.start.map(time),
        ended: record.end.map(time),
    };
    api::Job { item, ops: record.ops.iter().map(op).collect() }
}

fn job_status(status: JobStatus) -> api::JobStatus {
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
        text: line.text.clone(),
    });
    let error = record.fault.as_ref().map(|fault| api::Failure {
        code: fault.code.as_str().to_owned(),
        detail: fault.one_line(),
    });
    api::Op {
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
    api::Plan { ops: plan.ops.into_iter().map(planned_op).collect() }
}

fn planned_op(plan: OpPlan) -> api::PlannedOp {
    let stages = plan.locks.into_iter().map(|stage| stage.into_iter().map(planned_lock).collect());
    let submitted = plan.submits.iter().flat_map(|job| &job.ops);
    api::PlannedOp {
        summary: plan.summary,
        locks: stages.collect(),
        nodes: plan.nodes,
        steps: plan.steps.into_iter().map(planned_step).collect(),
        changes: plan.changes.into_iter().map(change).collect(),
        submits: submitted.map(|request| request.op.summary()).collect(),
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

fn change(PlannedChange { object, field, before, after }: PlannedChange) -> api::Change {
    api::Change { object: object.to_string(), field, before, after }
}
