//! `gantry debug links`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::rows::{Column, column, show_rows};
use gantry_framework::options::ListArgs;
use gantry_model::messages::{LinkCounts, LinkRow};
use gantry_model::query::{Cell, FieldKind};
use serde_json::{Value, json};

use super::nodes::ask_nodes;

/// A node's name and one of its connections.
type Row = (String, LinkRow);

const COLUMNS: &[Column<Row>] = &[
    column!("node", "Node", Text, |(node, _)| Cell::Value(json!(node))),
    column!("peer", "Peer", Text, |(_, row)| Cell::Value(json!(row.peer))),
    column!("role", "Role", Text, |(_, row)| Cell::Value(json!(row.role))),
    column!("address", "Address", Text, |(_, row)| Cell::Value(json!(row.address))),
    column!("version", "Version", Number, |(_, row)| Cell::Value(json!(row.version))),
    column!("rtt", "Rtt", Number, |row| counter_cell(row, |counts| json!(counts.rtt_us))),
    column!("sent", "Sent", Number, |row| counter_cell(row, |counts| json!(counts.sent_bytes))),
    column!("received", "Received", Number, |row| {
        counter_cell(row, |counts| json!(counts.received_bytes))
    }),
    column!("lost", "Lost", Number, |row| counter_cell(row, |counts| json!(counts.lost_packets))),
    column!("streams", "Streams", Number, |row| counter_cell(row, |counts| json!(counts.streams))),
    column!("since", "Since", Timestamp, |row| counter_cell(row, |counts| json!(counts.since))),
];

/// List the connections of nodes
///
/// Each end of a connection has a row of its own: the round-trip time in microseconds, bytes sent
/// and received, lost packets, the number of streams used for messages, and when the connection
/// began. Commands on the same machine use the node's socket and are not listed.
///
/// Example: gantry debug links -n node2.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Show only this node; the default is all
    #[arg(short, long, value_name = "NODE")]
    node: Option<String>,
    #[command(flatten)]
    list: ListArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let ask = |client: gantry_client::Client, node| async move { client.list_links(node).await };
    let answers = ask_nodes(ctx, args.node.as_deref(), ask).await?;
    let mut rows: Vec<Row> = Vec::new();
    for (node, table) in answers {
        rows.extend(table.rows.into_iter().map(|row| (node.clone(), row)));
    }
    let nodes = super::nodes::resolve_nodes(ctx, None).await?;
    for (_, row) in &mut rows {
        if let Some((name, _)) = nodes.iter().find(|(_, id)| row.peer.parse() == Ok(id.0)) {
            row.peer.clone_from(name);
        }
    }
    show_rows(ctx, COLUMNS, &rows, &args.list)
}

fn counter_cell((_, row): &Row, value: fn(&LinkCounts) -> Value) -> Cell {
    row.counts.as_ref().map_or(Cell::Unavailable, |counts| Cell::Value(value(counts)))
}
