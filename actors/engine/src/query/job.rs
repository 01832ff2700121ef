//! Query fields of jobs.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::ids::JobId;
use gantry_model::jobs::{JobRecord, LogKind, LogLine, OpRecord};
use gantry_model::opcodes::JobStatus;
use gantry_model::query::{Cell, FieldKind, TableCursor};
use gantry_model::units::Timestamp;
use serde_json::{Value, json};

use super::column::{Column, Columns, LiveData, Names, column, flag, list, number, text};
use super::page::{Row, Rows, last_key};
use crate::state::{ClusterState, does_not_exist_fault};

/// Returns all jobs, or the named jobs without duplicates, as in Ganeti. An unknown job gets a row
/// that contains only its ID, because scripts ask for many jobs at once and a job that is long gone
/// must not hide the others.
pub(super) fn rows<'a>(
    state: &'a ClusterState,
    archived: &'a [JobRecord],
    names: Names<'a>,
    from: Option<&'a TableCursor>,
) -> Rows<'a, JobRecord> {
    if names.is_empty() {
        let mut jobs: Vec<&JobRecord> = archived.iter().collect();
        jobs.extend(state.jobs.values().map(Arc::as_ref));
        jobs.sort_by_key(|job| job.id);
        // A job that was archived during the query appears in both lists.
        jobs.dedup_by_key(|job| job.id);
        let last = last_key(from).and_then(|last| last.parse().ok());
        return Rows::sorted(jobs.into_iter(), last, |job| job.id, |job| job.id.to_string());
    }
    let mut first_index: BTreeMap<JobId, usize> = BTreeMap::new();
    for (idx, name) in names.iter().enumerate() {
        if let Ok(id) = name.parse() {
            first_index.entry(id).or_insert(idx);
        }
    }
    Rows::by_name(names, from, move |(idx, name)| {
        let id: JobId = name.parse().map_err(|_| does_not_exist_fault("job", name))?;
        if first_index.get(&id).is_some_and(|first_index| *first_index < idx) {
            return Ok(Row::Duplicate);
        }
        let current = state.jobs.get(&id).map(Arc::as_ref);
        let found = current.or_else(|| archived.iter().find(|job| job.id == id));
        Ok(found.map_or(Row::Missing { key: number(id.0) }, Row::Found))
    })
}

/// Returns the job's status: the logged one if it is final, otherwise preferably the leader's.
fn status(live: LiveData<'_>, job: &JobRecord) -> JobStatus {
    let durable = job.status();
    if durable.is_final() {
        return durable;
    }
    live.jobs.get(&job.id).copied().unwrap_or(durable)
}

/// Formats a timestamp as `[seconds, microseconds]`, as Ganeti does for jobs.
fn timestamp_json(at: Timestamp) -> Value {
    json!([at.seconds(), at.micros_of_second()])
}

fn timestamp_cell(at: Option<Timestamp>) -> Cell {
    at.map_or(Cell::Unavailable, |at| Cell::Value(timestamp_json(at)))
}

/// Lists a value for each opcode.
fn list_ops(job: &JobRecord, value: impl Fn(&OpRecord) -> Value) -> Cell {
    list(job.ops.iter().map(value))
}

fn log_line(line: &LogLine) -> Value {
    // As in Ganeti, machine-readable entries are argument lists.
    let content = match line.kind {
        LogKind::Message | LogKind::Info | LogKind::Warning => json!(line.text),
        LogKind::DelayTest => json!([line.text]),
    };
    json!([line.serial, timestamp_json(line.at), line.kind.as_str(), content])
}

pub(super) const COLUMNS: Columns<JobRecord> = Columns { tables: &[TABLE], aliases: &[] };

/// The columns that `list-fields` leaves out. Ganeti's QA suite requires exactly Ganeti's list.
pub(super) const UNLISTED: [&str; 2] = ["user", "project"];

const TABLE: &[Column<JobRecord>] = &[
    column!("id", "ID", Number, "Job ID", |_, _, job| number(job.id.0)),
    column!("status", "Status", Text, "Job status", |_, live, job| text(
        status(live, job).as_str()
    )),
    column!("summary", "Summary", Other, "List of per-opcode summaries", |_, _, job| {
        list_ops(job, |op| json!(op.input.op.summary()))
    }),
    column!("user", "User", Text, "User who submitted the job", |_, _, job| {
        job.origin().user().map_or(Cell::Unavailable, text)
    }),
    column!("project", "Project", Text, "Project in which a member submitted it", |_, _, job| {
        job.origin().project().map_or(Cell::Unavailable, |project| text(project.as_str()))
    }),
    column!("priority", "Priority", Number, "Current job priority (19 to -20)", |_, _, job| {
        Cell::Value(serde_json::Value::from(job.priority()))
    }),
    column!(
        Seconds: "received_ts",
        "Received",
        Other,
        "Timestamp of when job was received (tuple containing seconds and microseconds)",
        |_, _, job| timestamp_cell(Some(job.received))
    ),
    column!(
        Seconds: "start_ts",
        "Start",
        Other,
        "Timestamp of job start (tuple containing seconds and microseconds)",
        |_, _, job| timestamp_cell(job.start)
    ),
    column!(
        Seconds: "end_ts",
        "End",
        Other,
        "Timestamp of job end (tuple containing seconds and microseconds)",
        |_, _, job| timestamp_cell(job.end)
    ),
    column!("archived", "Archived", Bool, "Whether job is archived", |state, _, job| {
        flag(!state.jobs.contains_key(&job.id))
    }),
    column!("ops", "OpCodes", Other, "List of all opcodes", |_, _, job| {
        list(job.inputs().into_iter())
    }),
    column!("opstatus", "OpCode_status", Other, "List of opcodes status", |_, _, job| {
        list_ops(job, |op| json!(op.status.as_str()))
    }),
    column!("opresult", "OpCode_result", Other, "List of opcodes results", |_, _, job| {
        list_ops(job, OpRecord::ganeti_result)
    }),
    column!("oplog", "OpCode_log", Other, "List of opcode output logs", |_, _, job| {
        list_ops(job, |op| Value::Array(op.log.iter().map(log_line).collect()))
    }),
    column!(
        "opstart",
        "OpCode_start",
        Other,
        "List of opcode start timestamps (before acquiring locks)",
        |_, _, job| list_ops(job, |op| op.start.map_or(Value::Null, timestamp_json))
    ),
    column!(
        "opexec",
        "OpCode_exec",
        Other,
        "List of opcode execution start timestamps (after acquiring locks)",
        |_, _, job| list_ops(job, |op| op.exec.map_or(Value::Null, timestamp_json))
    ),
    column!(
        "opend",
        "OpCode_end",
        Other,
        "List of opcode execution end timestamps",
        |_, _, job| { list_ops(job, |op| op.end.map_or(Value::Null, timestamp_json)) }
    ),
    column!("oppriority", "OpCode_prio", Other, "List of opcode priorities", |_, _, job| {
        list_ops(job, |op| json!(op.priority()))
    }),
];
