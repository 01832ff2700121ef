//! `gantry backup list`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_query;
use gantry_framework::listing::rows::{Column, column, show_rows_with_units};
use gantry_framework::options::{ListArgs, OpOptions, UnitsArgs};
use gantry_model::names::NodeName;
use gantry_model::opcodes::{BackupQuery, ExportEntry};
use gantry_model::query::{Cell, FieldKind, Resource};

/// List the exports on all nodes
///
/// `gantry backup catalog` lists the backups in a repository.
///
/// Example: gantry backup list
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Only this node; can be repeated
    #[arg(short, long, value_name = "NODE")]
    node: Vec<NodeName>,
    #[command(flatten)]
    list: ListArgs,
    #[command(flatten)]
    units: UnitsArgs,
}

const COLUMNS: &[Column<ExportEntry>] = &[
    column!("node", "Node", Text, |row| Cell::Value(row.node.as_str().into())),
    column!("export", "Export", Text, |row| Cell::Value(row.name.as_str().into())),
];

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    ctx.record_typed_names(
        Resource::Node,
        &args.node.iter().map(ToString::to_string).collect::<Vec<_>>(),
    );
    let rows = run_query(ctx, BackupQuery { nodes: args.node }, &OpOptions::default()).await?;
    show_rows_with_units(ctx, COLUMNS, &rows, &args.list, args.units)
}
