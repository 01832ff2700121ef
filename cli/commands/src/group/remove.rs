//! `gantry group remove`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::GroupName;
use gantry_model::opcodes::GroupRemove;

/// Remove a node group that has no nodes
///
/// Example: gantry group remove rack2
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Node group (name or UUID)
    #[arg(value_name = "GROUP")]
    group_name: GroupName,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let request = ctx.request(GroupRemove { group_name: args.group_name }, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
