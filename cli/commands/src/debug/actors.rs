//! `gantry debug actors`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::rows::{Column, column, show_rows};
use gantry_framework::options::ListArgs;
use gantry_model::messages::{ActorRow, StallRow};
use gantry_model::query::{Cell, FieldKind, Resource};
use serde_json::json;

const COLUMNS: &[Column<ActorRow>] = &[
    column!("node", "Node", Text, |row| Cell::Value(json!(row.node))),
    column!("path", "Path", Text, |row| Cell::Value(json!(row.path))),
    column!("mailbox", "Mailbox", Number, |row| Cell::Value(json!(row.mailbox))),
    column!("handled", "Handled", Number, |row| Cell::Value(json!(row.handled))),
    column!("restarts", "Restarts", Number, |row| Cell::Value(json!(row.restarts))),
    column!("slowest", "Slowest", Text, |row| match &row.slowest {
        Some((message, micros)) => Cell::Value(json!(format!("{message} {micros}us"))),
        None => Cell::Unavailable,
    }),
    column!("stalls", "Stalls", Number, |row| Cell::Value(json!(row.stalls))),
    column!("stalled_in", "Stalled_in", Text, |row| stall_cell(row, |stall| json!(stall.during))),
    column!("stalled_since", "Stalled_since", Timestamp, |row| {
        stall_cell(row, |stall| json!(stall.since))
    }),
    column!("stalled_ms", "Stalled_ms", Number, |row| stall_cell(row, |stall| json!(stall.took))),
    column!("stuck", "Stuck", Bool, |row| {
        Cell::Value(json!(row.last_stall.as_ref().is_some_and(|stall| !stall.is_over)))
    }),
];

/// List live actors and how busy they are
///
/// By default, the actors of the master are listed. A stall is a message that has blocked its
/// thread for half a second or longer. The list shows the number of stalls and, for the last one,
/// the message, the time, the duration in milliseconds, and whether the thread is still blocked.
///
/// Example: gantry debug actors -n node2.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Show only this node
    #[arg(short, long, value_name = "NODE")]
    node: Option<String>,
    #[command(flatten)]
    list: ListArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let node = match &args.node {
        Some(name) => {
            ctx.record_typed_names(Resource::Node, std::slice::from_ref(name));
            Some(client.find_node_uuid(name).await?)
        }
        None => None,
    };
    let rows = client.list_actors(node).await?;
    show_rows(ctx, COLUMNS, &rows, &args.list)
}

fn stall_cell(row: &ActorRow, value: impl FnOnce(&StallRow) -> serde_json::Value) -> Cell {
    row.last_stall.as_ref().map_or(Cell::Unavailable, |stall| Cell::Value(value(stall)))
}
