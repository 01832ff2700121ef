//! `gantry repository list`

use gantry_model::opcodes::RepositoryQuery;
use gantry_model::query::{Cell, FieldKind};
use serde_json::{Value, json};

use crate::context::Context;
use crate::error::CommandError;
use crate::jobs::run_query;
use crate::options::{ListArgs, OpOptions};
use crate::records::items;
use crate::rows::{Column, column, show_rows};

/// List the repositories, with their schedules in UTC and what they keep
///
/// Example: gantry repository list
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    list: ListArgs,
}

fn times(row: &Value) -> Cell {
    let minutes = items(&row["schedule"]).iter().filter_map(Value::as_u64);
    let all: Vec<_> = minutes.map(|it| format!("{:02}:{:02}", it / 60, it % 60)).collect();
    Cell::Value(if all.is_empty() { json!("none") } else { json!(all.join(",")) })
}

fn rules(row: &Value) -> Cell {
    let all = ["last", "daily", "weekly", "monthly"].into_iter().filter(|it| row["keep"][it] != 0);
    let all: Vec<_> = all.map(|rule| format!("{rule}={}", row["keep"][rule])).collect();
    Cell::Value(if all.is_empty() { json!("all") } else { json!(all.join(",")) })
}

const COLUMNS: &[Column<Value>] = &[
    column!("name", "Repository", Text, |row| Cell::Value(row["name"].clone())),
    column!("place", "Place", Text, |row| Cell::Value(row["place"].clone())),
    column!("schedule", "Schedule", Text, times),
    column!("tag", "Tag", Text, |row| Cell::Value(json!(row["tag"].as_str().unwrap_or_default()))),
    column!("keep", "Keep", Text, rules),
];

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let request = ctx.request(RepositoryQuery {}, &OpOptions::default());
    let rows = run_query(ctx, request).await?;
    show_rows(ctx, COLUMNS, &rows, &args.list)
}
