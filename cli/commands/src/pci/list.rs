//! The `gantry pci list` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_query;
use gantry_framework::listing::rows::{Column, column, show_rows};
use gantry_framework::options::{ListArgs, OpOptions};
use gantry_model::config::pci::PciPoolInfo;
use gantry_model::opcodes::PciPoolQuery;
use gantry_model::query::{Cell, FieldKind};
use serde_json::json;

/// List the pools, and how many of their devices are in use
///
/// Example: gantry pci list
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    list: ListArgs,
}

const COLUMNS: &[Column<PciPoolInfo>] = &[
    column!("name", "Pool", Text, |pool| Cell::Value(json!(pool.name))),
    column!("kind", "Kind", Text, |pool| Cell::Value(json!(pool.kind))),
    column!("node_cnt", "Nodes", Number, |pool| Cell::Value(json!(pool.nodes.len()))),
    column!("device_cnt", "Devices", Number, |pool| {
        Cell::Value(json!(pool.nodes.iter().map(|node| node.devices.len()).sum::<usize>()))
    }),
    column!("used_cnt", "Used", Number, |pool| {
        Cell::Value(json!(pool.nodes.iter().map(|node| node.n_used).sum::<usize>()))
    }),
    column!("instance_cnt", "Instances", Number, |pool| Cell::Value(json!(pool.instances.len()))),
];

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let pools = run_query(ctx, PciPoolQuery { names: Vec::new() }, &OpOptions::default()).await?;
    show_rows(ctx, COLUMNS, &pools, &args.list)
}
