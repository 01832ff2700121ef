//! The `gantry repository list` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_query;
use gantry_framework::listing::rows::{Column, column, show_rows};
use gantry_framework::options::{ListArgs, OpOptions};
use gantry_model::config::backups::{Repository, Retention};
use gantry_model::opcodes::RepositoryQuery;
use gantry_model::query::{Cell, FieldKind};
use serde_json::json;

/// List the repositories, with their schedules in UTC and what they keep
///
/// Example: gantry repository list
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    list: ListArgs,
}

fn schedule_cell(repository: &Repository) -> Cell {
    let format_time = |minute: &u16| format!("{:02}:{:02}", minute / 60, minute % 60);
    let times: Vec<_> = repository.schedule.iter().map(format_time).collect();
    Cell::Value(if times.is_empty() { json!("none") } else { json!(times.join(",")) })
}

fn retention_cell(repository: &Repository) -> Cell {
    let Retention { last, daily, weekly, monthly } = repository.keep;
    let counts = [("last", last), ("daily", daily), ("weekly", weekly), ("monthly", monthly)];
    let in_use = counts.into_iter().filter(|(_, count)| *count != 0);
    let rules: Vec<_> = in_use.map(|(rule, count)| format!("{rule}={count}")).collect();
    Cell::Value(if rules.is_empty() { json!("all") } else { json!(rules.join(",")) })
}

const COLUMNS: &[Column<Repository>] = &[
    column!("name", "Repository", Text, |row| Cell::Value(json!(row.name))),
    column!("place", "Place", Text, |row| Cell::Value(json!(row.place))),
    column!("schedule", "Schedule", Text, schedule_cell),
    column!("tag", "Tag", Text, |row| Cell::Value(json!(row.tag.as_deref().unwrap_or_default()))),
    column!("keep", "Keep", Text, retention_cell),
];

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let repositories = run_query(ctx, RepositoryQuery {}, &OpOptions::default()).await?;
    show_rows(ctx, COLUMNS, &repositories, &args.list)
}
