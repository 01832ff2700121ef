//! `gantry group rename`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::GroupName;
use gantry_model::opcodes::GroupRename;

/// Rename a node group
///
/// Example: gantry group rename default rack1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Node group (name or UUID)
    #[arg(value_name = "OLDNAME")]
    group_name: GroupName,
    /// New name; no other group may have it
    #[arg(value_name = "NEWNAME")]
    new_name: GroupName,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let op = GroupRename { group_name: args.group_name, new_name: args.new_name };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await?;
    Ok(())
}
