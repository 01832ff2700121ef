//! `--plan`: shows what jobs would do without running them.

use std::collections::BTreeSet;

use gantry_client::wording::{describe_change, opcode_title};
use gantry_model::jobs::plan::{JobPlan, OpPlan, PlannedChange, PlannedStep};
use gantry_model::opcodes::{NewJob, OpCode};
use serde_json::{Value, json};

use crate::context::Context;
use crate::dialect::Dialect;
use crate::error::{CommandError, CommandErrorKind, Failure};
use crate::output::escape::escape_controls;

const NOTHING_TO_DO: &str = "  Nothing to do: everything is already as requested.";

/// Asks for the plan of each job and prints it. Nothing is submitted.
///
/// # Errors
/// [`Failure::Client`] if a job would be rejected or the master does not answer.
pub(super) async fn show_plans(
    ctx: &mut Context<'_>,
    jobs: Vec<NewJob>,
) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let mut documents = Vec::new();
    for job in jobs {
        let plan = client.plan(job).await?;
        if ctx.json() {
            let document = serde_json::to_value(&plan).map_err(|error| {
                let bug = Failure::Bug(format!("the plan cannot be written as JSON: {error}"));
                CommandError::new(CommandErrorKind::Internal, bug)
            })?;
            documents.push(document);
        } else {
            let lines = match ctx.dialect {
                Dialect::Gantry => plan.ops.iter().flat_map(outline).collect(),
                Dialect::Ganeti => format_plan(&plan),
            };
            for line in lines {
                ctx.print_message(&line)?;
            }
            ctx.print_line("Nothing was submitted.")?;
        }
    }
    ctx.set_document(json!({ "plans": documents }));
    Ok(())
}

/// The effects come first. The locks, and how steps are rolled back, are only in `--json`.
fn outline(op: &OpPlan) -> Vec<String> {
    let mut lines = vec![format!("Plan: {}", opcode_title(&op.summary))];
    if op.steps.is_empty() {
        lines.push(NOTHING_TO_DO.to_owned());
    }
    let changes = op.changes.iter().flat_map(plain_change_lines);
    let jobs = op.submits.iter().flat_map(|job| &job.ops);
    let jobs =
        jobs.map(|request| opcode_title(&request.op.summary()) + &format_target(&request.op));
    let notes = op.notes.iter().map(|note| {
        escape_controls(&note.trim_start_matches("INFO: ").replacen("WARNING: ", "warning: ", 1))
    });
    let mut steps: Vec<String> = op.steps.iter().map(outline_step).collect();
    steps.dedup();
    let sections = [
        ("Changes", changes.collect()),
        ("Notes", notes.collect()),
        ("Steps", steps),
        ("Further jobs", jobs.collect()),
    ];
    for (title, items) in sections.into_iter().filter(|(_, items)| !items.is_empty()) {
        push_section(&mut lines, title, items.into_iter());
    }
    lines
}

/// Wiping a disk takes up to hundreds of steps, which get the same text.
fn outline_step(step: &PlannedStep) -> String {
    let name = step.name.split(" from offset ").next().unwrap_or_default();
    match &step.node {
        Some(node) if !name.contains(node.as_str()) => format!("{name} on {node}"),
        _ => name.to_owned(),
    }
}

fn format_plan(plan: &JobPlan) -> Vec<String> {
    let mut lines = Vec::new();
    for op in &plan.ops {
        lines.push(format!("Plan of {}, at revision {}", op.summary, plan.revision));
        lines.extend(format_locks(op));
        if !op.nodes.is_empty() {
            lines.push(format!("  Nodes: {}", op.nodes.join(", ")));
        }
        if op.steps.is_empty() {
            lines.push(NOTHING_TO_DO.to_owned());
            continue;
        }
        push_section(&mut lines, "Steps", op.steps.iter().map(format_step));
        push_section(&mut lines, "Changes", op.changes.iter().map(change_line));
        if !op.submits.is_empty() {
            let ops = op.submits.iter().flat_map(|job| &job.ops);
            push_section(
                &mut lines,
                "Jobs",
                ops.map(|request| request.op.summary() + &format_target(&request.op)),
            );
        }
        if !op.notes.is_empty() {
            push_section(&mut lines, "Notes", op.notes.iter().map(|note| escape_controls(note)));
        }
    }

    lines
}

fn push_section(lines: &mut Vec<String>, title: &str, items: impl Iterator<Item = String>) {
    let items: Vec<String> = items.map(|item| format!("    - {item}")).collect();
    if items.is_empty() {
        lines.push(format!("  {title}: none"));
    } else {
        lines.push(format!("  {title}:"));
        lines.extend(items);
    }
}

/// Lists the locks in acquisition order. A stage may depend on data that earlier stages lock.
fn format_locks(op: &OpPlan) -> Vec<String> {
    let mut lines = vec!["  Locks:".to_owned()];
    let mut seen = BTreeSet::new();
    for lock in op.locks.iter().flatten().filter(|lock| seen.insert(&lock.name)) {
        lines.push(format!("    - {} {}", lock.name, lock.mode.as_str()));
    }
    lines
}

fn format_step(step: &PlannedStep) -> String {
    let mut text = format!("{} ({}", step.name, step.action);
    if let Some(node) = &step.node {
        text.push_str(&format!(" on {node}"));
    }
    if let Some(undo) = &step.undo {
        text.push_str(&format!(", rolled back by {undo}"));
    }
    if step.may_fail {
        text.push_str(", may fail");
    }
    text.push(')');
    text
}

fn format_target(op: &OpCode) -> String {
    let node = match op {
        OpCode::InstanceMigrate(op) => &op.target_node,
        OpCode::InstanceFailover(op) => &op.target_node,
        OpCode::InstanceCreate(op) => &op.pnode,
        _ => &None,
    };
    node.as_ref().map(|node| format!(" to {node}")).unwrap_or_default()
}

/// Says in words what changes, and of which object.
pub(crate) fn plain_change_lines(change: &PlannedChange) -> Vec<String> {
    let subject =
        if change.field.is_empty() { String::new() } else { format!("{}: ", change.object) };
    describe_change(change)
        .iter()
        .map(|text| escape_controls(&format!("{subject}{text}")))
        .collect()
}

/// Formats one configuration change, with its field and its values as they are stored.
pub(crate) fn change_line(change: &PlannedChange) -> String {
    let PlannedChange { object, field, before, after } = change;
    match (before, after) {
        (Value::Null, _) if field.is_empty() => format!("{object} is added"),
        (_, Value::Null) if field.is_empty() => format!("{object} is removed"),
        _ => escape_controls(&format!("{object}: {field}: {before} -> {after}")),
    }
}
