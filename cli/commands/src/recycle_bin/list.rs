//! `gantry bin list`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::rows::{Column, column, show_rows_with_defaults};
use gantry_framework::options::ListArgs;
use gantry_model::config::bin::BinEntry;
use gantry_model::query::{Cell, FieldKind};
use serde_json::json;

/// List the deleted instances and disks that can be restored
///
/// Example: gantry bin list
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    list: ListArgs,
}

const COLUMNS: &[Column<BinEntry>] = &[
    column!("id", "ID", Text, |entry| Cell::Value(json!(super::short_id(entry)))),
    column!("what", "What", Text, |entry| Cell::Value(json!(super::describe(entry)))),
    column!("size", "Size", Unit, |entry| Cell::Value(json!(entry.size.0))),
    column!("project", "Project", Text, |entry| optional(entry.deletion.project.as_ref())),
    column!("deleted", "Deleted", Timestamp, |entry| Cell::Value(json!(entry.deletion.at.0))),
    column!("user", "By", Text, |entry| optional(entry.deletion.by.user())),
    column!("expires", "Expires", Timestamp, |entry| Cell::Value(json!(entry.deletion.until.0))),
    column!("nodes", "Nodes", Other, |entry| Cell::Value(json!(entry.nodes))),
    column!("uuid", "UUID", Text, |entry| Cell::Value(json!(entry.uuid))),
];

const DEFAULT_COLUMNS: &[&str] = &["id", "what", "size", "project", "deleted", "user", "expires"];

fn optional(value: Option<impl ToString>) -> Cell {
    value.map_or(Cell::Unavailable, |value| Cell::Value(json!(value.to_string())))
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let entries = ctx.client().await?.query_bin().await?;
    show_rows_with_defaults(ctx, COLUMNS, DEFAULT_COLUMNS, &entries, &args.list)
}
