//! The `gantry lvmstrap diskinfo` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::rows::{Column, column, show_rows_with_units};
use gantry_framework::options::{ListArgs, UnitsArgs};
use gantry_model::query::{Cell, FieldKind};
use gantry_model::storage_units::{DiskUse, MachineDisk};
use serde_json::json;

/// List the disks of this machine and what is on them
///
/// Example: gantry lvmstrap diskinfo
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    list: ListArgs,
    #[command(flatten)]
    units: UnitsArgs,
}

/// Describes what is on a disk.
fn describe_usage(disk: &MachineDisk) -> String {
    match &disk.used {
        DiskUse::Empty => "empty".to_owned(),
        DiskUse::Data(content) => format!("has data ({content})"),
        DiskUse::Used(usage) => format!("in use ({usage})"),
    }
}

const COLUMNS: &[Column<MachineDisk>] = &[
    column!("device", "Device", Text, |disk| Cell::Value(json!(disk.path))),
    column!("size", "Size", Unit, |disk| Cell::Value(json!(disk.size.0))),
    column!("removable", "Removable", Text, |disk| {
        Cell::Value(json!(if disk.removable { "Y" } else { "N" }))
    }),
    column!("status", "Status", Text, |disk| Cell::Value(json!(describe_usage(disk)))),
    column!("model", "Model", Text, |disk| Cell::Value(json!(disk.model))),
];

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let machine = ctx.machine.clone();
    let disks = machine.list_disks().await?;
    show_rows_with_units(ctx, COLUMNS, &disks, &args.list, args.units)
}
