//! The `gantry pci scan` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_query;
use gantry_framework::listing::rows::{Column, column, show_rows};
use gantry_framework::options::{ListArgs, OpOptions};
use gantry_model::config::pci::ScannedFunction;
use gantry_model::names::NodeName;
use gantry_model::opcodes::PciScan;
use gantry_model::query::{Cell, FieldKind};
use serde_json::json;

/// List the PCI devices of nodes, and say which ones a guest could have
///
/// `lspci -s ADDRESS` on the node prints the name of a device.
///
/// Example: gantry pci scan node1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Nodes to ask; the default is all
    #[arg(value_name = "NODE")]
    nodes: Vec<NodeName>,
    #[command(flatten)]
    list: ListArgs,
}

fn optional(value: Option<impl Into<serde_json::Value>>) -> Cell {
    value.map_or(Cell::Unavailable, |value| Cell::Value(value.into()))
}

/// The kinds of devices that guests usually get, by the PCI base class.
fn describe_kind(row: &ScannedFunction) -> String {
    let kind = match row.function.class >> 16 {
        0x01 => "storage",
        0x02 => "network",
        0x03 => "graphics",
        0x04 => "multimedia",
        0x06 => "chipset",
        0x0c => "serial bus",
        0x12 => "accelerator",
        _ => "other",
    };
    if row.function.virtual_function.is_some() { format!("{kind} VF") } else { kind.to_owned() }
}

const COLUMNS: &[Column<ScannedFunction>] = &[
    column!("node", "Node", Text, |row| Cell::Value(json!(row.node))),
    column!("address", "Address", Text, |row| Cell::Value(json!(row.function.address))),
    column!("kind", "Kind", Text, |row| Cell::Value(json!(describe_kind(row)))),
    column!("ids", "Ids", Text, |row| Cell::Value(json!(row.function.ids))),
    column!("driver", "Driver", Text, |row| optional(row.function.driver.as_deref())),
    column!("interface", "Interface", Text, |row| optional(row.function.interface.as_deref())),
    column!("pool", "Pool", Text, |row| optional(row.pool.as_ref().map(|pool| pool.as_str()))),
    column!("guest", "Guest", Text, |row| {
        optional(row.function.guest.as_ref().map(|guest| guest.as_str()))
    }),
    column!("obstacle", "Obstacle", Text, |row| optional(row.obstacle.as_deref())),
];

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let functions = run_query(ctx, PciScan { nodes: args.nodes }, &OpOptions::default()).await?;
    show_rows(ctx, COLUMNS, &functions, &args.list)
}
