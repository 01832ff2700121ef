//! Shared code for the lists that are produced by a job that queries the nodes.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_query;
use gantry_framework::listing::rows::{Column, show_rows_with_units};
use gantry_framework::options::{ListArgs, OpOptions, PriorityArgs, UnitsArgs};
use gantry_model::names::NodeName;
use gantry_model::opcodes::{Operation, Rows};
use gantry_model::query::Resource;
use serde_json::Value;

/// A row of the result, with its cells in column order.
pub(super) type Row = Vec<Value>;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct OnNodesArgs {
    /// Nodes to show; the default is all
    #[arg(value_name = "NODE")]
    names: Vec<NodeName>,
    #[command(flatten)]
    list: ListArgs,
    #[command(flatten)]
    units: UnitsArgs,
    #[command(flatten)]
    priority: PriorityArgs,
}

/// Builds opcodes from the column names and the nodes, runs them, and prints all their rows.
pub(super) async fn list_on_nodes<O: Operation<Output = Rows>>(
    ctx: &mut Context<'_>,
    columns: &[Column<Row>],
    args: OnNodesArgs,
    ops: impl FnOnce(Vec<String>, Vec<NodeName>) -> Vec<O>,
) -> Result<(), CommandError> {
    let names: Vec<String> = args.names.iter().map(ToString::to_string).collect();
    ctx.record_typed_names(Resource::Node, &names);
    let fields = columns.iter().map(|column| column.name.to_owned()).collect();
    let options = OpOptions { priority: args.priority.priority.number(), ..OpOptions::default() };
    let mut rows = Vec::new();
    for op in ops(fields, args.names) {
        rows.extend(run_query(ctx, op, &options).await?);
    }
    show_rows_with_units(ctx, columns, &rows, &args.list, args.units)
}
