//! `gantry debug flight`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::rows::{Column, column, show_rows};
use gantry_framework::options::ListArgs;
use gantry_framework::parse::number::whole_number;
use gantry_model::messages::FlightRow;
use gantry_model::query::{Cell, FieldKind};
use serde_json::json;

use super::nodes::ask_nodes;

/// A node's name and one of its actor turns.
type Row = (String, FlightRow);

const COLUMNS: &[Column<Row>] = &[
    column!("node", "Node", Text, |(node, _)| Cell::Value(json!(node))),
    column!("at", "At", Timestamp, |(_, row)| Cell::Value(json!(row.at))),
    column!("path", "Path", Text, |(_, row)| Cell::Value(json!(row.path))),
    column!("message", "Message", Text, |(_, row)| Cell::Value(json!(row.message))),
    column!("took", "Took", Number, |(_, row)| { Cell::Value(json!(row.took_ns.div_ceil(1000))) }),
];

/// List the last turns of actors, newest first
///
/// A turn is one message or continuation. The list shows when it ran, and for how many
/// microseconds. If many short turns follow each other, only some are measured; the others show 0.
///
/// Example: gantry debug flight --path /cluster
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Show only this node; the default is all
    #[arg(short, long, value_name = "NODE")]
    node: Option<String>,
    /// Show only the actor with this path, on any node
    #[arg(short, long, value_name = "PATH")]
    path: Option<String>,
    /// Maximum number of turns
    #[arg(long, value_name = "COUNT", default_value_t = 50,
        value_parser = whole_number::<u32>(1, 10_000, "a whole number from 1 to 10000"))]
    limit: u32,
    #[command(flatten)]
    list: ListArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { node, path, limit, list } = args;
    let is_all_nodes = node.is_none();
    let requested_path = path.clone();
    let answers = ask_nodes(ctx, node.as_deref(), move |client, node| {
        let path = path.clone();
        async move {
            match client.read_flight_records(node, path, limit).await {
                // The actor may live on another node.
                Err(error) if is_all_nodes && is_unknown(&error) => Ok(None),
                answer => answer.map(Some),
            }
        }
    })
    .await?;
    if let Some(path) = requested_path
        && answers.iter().all(|(_, rows)| rows.is_none())
    {
        let text = format!("no actor has the path '{path}'");
        return Err(CommandError::argument(text).hint("`gantry debug actors -o path` lists them"));
    }
    let mut rows: Vec<Row> = Vec::new();
    for (node, node_rows) in answers {
        rows.extend(node_rows.into_iter().flatten().map(|row| (node.clone(), row)));
    }
    rows.sort_by_key(|(_, row)| std::cmp::Reverse(row.at));
    rows.truncate(limit as usize);
    show_rows(ctx, COLUMNS, &rows, &list)
}

fn is_unknown(error: &gantry_client::ClientError) -> bool {
    use gantry_model::errors::FaultCode;
    error.fault().is_some_and(|fault| fault.code == FaultCode::UnknownEntity)
}
