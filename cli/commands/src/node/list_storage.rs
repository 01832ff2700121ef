//! The `gantry node list-storage` command.

use gantry_framework::context::Context;
use gantry_framework::dialect::Dialect;
use gantry_framework::error::CommandError;
use gantry_framework::listing::rows::{Column, column};
use gantry_framework::parse::ParseError;
use gantry_model::names::NodeName;
use gantry_model::opcodes::NodeQueryStorage;
use gantry_model::query::{Cell, FieldKind};
use gantry_model::storage_units::StorageKind;
use serde_json::Value;

use super::on_nodes::{OnNodesArgs, Row, list_on_nodes};

/// List where nodes keep disks, and the free space there
///
/// Example: gantry node list-storage --storage-type lvm-pv node1.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Type of storage: file, sharedfile, lvm-vg, lvm-pv, rados, gluster, zfs or san
    ///
    /// The default is all enabled ones; in Ganeti's dialect, the default template's type.
    #[arg(short = 't', long, value_name = "TYPE", value_parser = parse_storage_kind)]
    storage_type: Option<StorageKind>,
    #[command(flatten)]
    on_nodes: OnNodesArgs,
}

/// Parses a storage type for clap.
pub(super) fn parse_storage_kind(text: &str) -> Result<StorageKind, ParseError> {
    let expected = "file, sharedfile, lvm-vg, lvm-pv, rados, gluster, zfs or san";
    let invalid = || ParseError::new("storage type", text, expected);
    StorageKind::from_word(text).ok_or_else(invalid)
}

fn cell(row: &[Value], idx: usize) -> Cell {
    row.get(idx).cloned().map_or(Cell::Unavailable, Cell::Value)
}

const COLUMNS: &[Column<Row>] = &[
    column!("node", "Node", Text, |row| cell(row, 0)),
    column!("type", "Type", Text, |row| cell(row, 1)),
    column!("name", "Name", Text, |row| cell(row, 2)),
    column!("size", "Size", Unit, |row| cell(row, 3)),
    column!("used", "Used", Unit, |row| cell(row, 4)),
    column!("free", "Free", Unit, |row| cell(row, 5)),
    column!("allocatable", "Allocatable", Bool, |row| cell(row, 6)),
];

/// The kinds to list. `None` stands for the storage of the default disk template.
async fn select_kinds(
    ctx: &mut Context<'_>,
    named: Option<StorageKind>,
) -> Result<Vec<Option<StorageKind>>, CommandError> {
    if named.is_none() && ctx.dialect == Dialect::Gantry {
        let cluster = ctx.client().await?.query_cluster().await?.cluster;
        let enabled = StorageKind::for_templates(&cluster.enabled_disk_templates);
        if !enabled.is_empty() {
            return Ok(enabled.into_iter().map(Some).collect());
        }
    }
    Ok(vec![named])
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let kinds = select_kinds(ctx, args.storage_type).await?;
    let ops = |fields: Vec<String>, nodes: Vec<NodeName>| {
        let op = |storage_type| NodeQueryStorage {
            output_fields: fields.clone(),
            storage_type,
            nodes: nodes.clone(),
            name: None,
        };
        kinds.into_iter().map(op).collect()
    };
    list_on_nodes(ctx, COLUMNS, args.on_nodes, ops).await
}
