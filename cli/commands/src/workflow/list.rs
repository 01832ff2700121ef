//! The `gantry workflow list` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::rows::{Column, column, show_rows_with_defaults};
use gantry_framework::options::ListArgs;
use gantry_model::query::{Cell, FieldKind};
use gantry_model::workflows::WorkflowSummary;
use serde_json::json;

/// List the unfinished workflows and the last finished ones
///
/// Other fields: ended, problem.
///
/// Example: gantry workflow list
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Only those that have not ended
    #[arg(long)]
    unfinished: bool,
    #[command(flatten)]
    list: ListArgs,
}

fn ended_cell(workflow: &WorkflowSummary) -> Cell {
    workflow.ended.map_or(Cell::Unavailable, |at| Cell::Value(json!(at)))
}

fn problem_cell(workflow: &WorkflowSummary) -> Cell {
    let Some(problem) = &workflow.problem else { return Cell::Unavailable };
    Cell::Value(json!(problem.text.replace('\n', " ")))
}

const COLUMNS: &[Column<WorkflowSummary>] = &[
    column!("id", "ID", Number, |workflow| Cell::Value(json!(workflow.id))),
    column!("kind", "Kind", Text, |workflow| Cell::Value(json!(workflow.kind))),
    column!("status", "Status", Text, |workflow| Cell::Value(json!(workflow.status))),
    column!("started", "Started", Timestamp, |workflow| Cell::Value(json!(workflow.started))),
    column!("ended", "Ended", Timestamp, ended_cell),
    column!("progress", "Progress", Text, |workflow| Cell::Value(json!(workflow.progress))),
    column!("problem", "Problem", Text, problem_cell),
];

const DEFAULT_FIELDS: [&str; 5] = ["id", "kind", "status", "started", "progress"];

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let mut workflows = ctx.client().await?.list_workflows().await?;
    workflows.retain(|workflow| !args.unfinished || !workflow.status.is_final());
    show_rows_with_defaults(ctx, COLUMNS, &DEFAULT_FIELDS, &workflows, &args.list)
}
