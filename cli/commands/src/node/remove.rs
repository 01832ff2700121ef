//! The `gantry node remove` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::NodeName;
use gantry_model::opcodes::NodeRemove;
use gantry_model::query::Resource;

/// Remove a node from the cluster
///
/// The node must have no instances, and must not be the master.
///
/// Example: gantry node remove node2.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Node name
    #[arg(value_name = "NODE")]
    node_name: NodeName,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    ctx.record_typed_names(Resource::Node, &[args.node_name.to_string()]);
    let request = ctx.request(NodeRemove { node_name: args.node_name }, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await?;
    Ok(())
}
