//! `gantry group assign-nodes`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::{GroupName, NodeName};
use gantry_model::opcodes::GroupAssignNodes;

/// Move nodes into a group
///
/// Their instances go with them, so the group must be connected to the networks that these use.
///
/// Example: gantry group assign-nodes rack2 node2.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Node group (name or UUID)
    #[arg(value_name = "GROUP")]
    group_name: GroupName,
    /// Nodes to move
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<NodeName>,
    /// Do it even if the two nodes of a mirrored instance end up in different groups
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { group_name, nodes, force, job } = args;
    let request = ctx.request(GroupAssignNodes { group_name, nodes, force }, &job.op_options());
    run_one(ctx, request, job.submit).await.map(drop)
}
