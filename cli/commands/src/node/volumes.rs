//! The `gantry node volumes` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::rows::{Column, column};
use gantry_model::opcodes::NodeQueryvols;
use gantry_model::query::{Cell, FieldKind};
use serde_json::Value;

use super::on_nodes::{OnNodesArgs, Row, list_on_nodes};

/// List the LVM volumes of nodes
///
/// Volumes that do not belong to an instance are listed too. A volume on several devices has a line
/// for each of them.
///
/// Example: gantry node volumes node1.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    on_nodes: OnNodesArgs,
}

fn text_cell(row: &Row, idx: usize) -> Cell {
    row.get(idx).cloned().map_or(Cell::Unavailable, Cell::Value)
}

/// Parses a size cell. The master sends all volume columns as strings.
fn size_cell(row: &Row, idx: usize) -> Cell {
    let size = row.get(idx).and_then(Value::as_str).and_then(|size| size.parse::<u64>().ok());
    size.map_or(Cell::Unavailable, |size| Cell::Value(size.into()))
}

const COLUMNS: &[Column<Row>] = &[
    column!("node", "Node", Text, |row| text_cell(row, 0)),
    column!("phys", "PhysDev", Text, |row| text_cell(row, 1)),
    column!("vg", "VG", Text, |row| text_cell(row, 2)),
    column!("name", "Name", Text, |row| text_cell(row, 3)),
    column!("size", "Size", Unit, |row| size_cell(row, 4)),
    column!("instance", "Instance", Text, |row| text_cell(row, 5)),
];

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let ops = |output_fields, nodes| vec![NodeQueryvols { output_fields, nodes }];
    list_on_nodes(ctx, COLUMNS, args.on_nodes, ops).await
}
