//! The `gantry repository list` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_query;
use gantry_framework::listing::rows::{Column, column, show_rows};
use gantry_framework::options::{ListArgs, OpOptions};
use gantry_model::config::backups::{Repository, Retention};
use gantry_model::config::drills::{BootSign, DrillPolicy};
use gantry_model::opcodes::RepositoryQuery;
use gantry_model::query::{Cell, FieldKind};
use gantry_model::units::Timestamp;
use serde_json::json;

/// List the repositories, with their schedules and what they keep
///
/// NextRun is shown in the local time zone, like all times in lists.
///
/// Example: gantry repository list
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    list: ListArgs,
}

struct Row {
    repository: Repository,
    now: Timestamp,
}

fn schedule_cell(row: &Row) -> Cell {
    match &row.repository.schedule {
        Some(schedule) => Cell::Value(json!(schedule)),
        None => Cell::Value(json!("none")),
    }
}

fn next_run_cell(row: &Row) -> Cell {
    match row.repository.next_round(row.now) {
        Ok(Some(at)) => Cell::Value(json!(at)),
        Ok(None) => Cell::Unavailable,
        // This program may be older than the master. `gnt-cluster verify` reports real problems.
        Err(_) => Cell::NoData,
    }
}

fn tag_cell(row: &Row) -> Cell {
    Cell::Value(json!(row.repository.tag.as_deref().unwrap_or_default()))
}

fn retention_cell(row: &Row) -> Cell {
    let Retention { last, daily, weekly, monthly } = row.repository.keep;
    let counts = [("last", last), ("daily", daily), ("weekly", weekly), ("monthly", monthly)];
    let in_use = counts.into_iter().filter(|(_, count)| *count != 0);
    let rules: Vec<_> = in_use.map(|(rule, count)| format!("{rule}={count}")).collect();
    Cell::Value(if rules.is_empty() { json!("all") } else { json!(rules.join(",")) })
}

fn drills_cell(row: &Row) -> Cell {
    let DrillPolicy { schedule, tag, sign, timeout, disk_template, .. } = &row.repository.drills;
    let Some(schedule) = schedule else { return Cell::Value(json!("none")) };
    let mut parts = vec![schedule.to_string(), format!("timeout={}s", timeout.seconds())];
    parts.extend(tag.as_ref().map(|tag| format!("tag={tag}")));
    parts.extend(disk_template.map(|template| format!("template={template}")));
    if let BootSign::Console(pattern) = sign {
        parts.push(format!("pattern={pattern:?}"));
    }
    Cell::Value(json!(parts.join(" ")))
}

fn protection_cell(row: &Row) -> Cell {
    let Repository { copy_of, lock_days, as_of, .. } = &row.repository;
    let mut parts = Vec::from_iter(copy_of.as_ref().map(|source| format!("copy-of={source}")));
    parts.extend((*lock_days > 0).then(|| format!("lock-days={lock_days}")));
    parts.extend(as_of.map(|at| format!("as-of={}", at.to_rfc3339())));
    Cell::Value(if parts.is_empty() { json!("none") } else { json!(parts.join(",")) })
}

const COLUMNS: &[Column<Row>] = &[
    column!("name", "Repository", Text, |row| Cell::Value(json!(row.repository.name))),
    column!("place", "Place", Text, |row| Cell::Value(json!(row.repository.place))),
    column!("schedule", "Schedule", Text, schedule_cell),
    column!("time_zone", "TimeZone", Text, |row| Cell::Value(json!(row.repository.time_zone))),
    column!("next_run", "NextRun", Timestamp, next_run_cell),
    column!("tag", "Tag", Text, tag_cell),
    column!("keep", "Keep", Text, retention_cell),
    column!("drills", "Drills", Text, drills_cell),
    column!("protection", "Protection", Text, protection_cell),
];

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let repositories = run_query(ctx, RepositoryQuery {}, &OpOptions::default()).await?;
    let now = (ctx.io.now)();
    let rows: Vec<Row> =
        repositories.into_iter().map(|repository| Row { repository, now }).collect();
    show_rows(ctx, COLUMNS, &rows, &args.list)
}
