//! `gantry group add`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::GroupName;
use gantry_model::opcodes::GroupAdd;

use super::modify::SettingsArgs;

/// Create a node group
///
/// A group has its own node parameters, disk parameters, instance policy and networks. What you do
/// not set is inherited from the cluster. `gantry group assign-nodes` puts nodes into it.
///
/// Example: gantry group add --alloc-policy last_resort rack2
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the new group
    #[arg(value_name = "NAME")]
    group_name: GroupName,
    #[command(flatten)]
    settings: SettingsArgs,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let op = GroupAdd::from(args.settings.build_opcode(args.group_name)?);
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
