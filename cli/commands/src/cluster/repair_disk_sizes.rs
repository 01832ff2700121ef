//! `gantry cluster repair-disk-sizes`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::ClusterRepairDiskSizes;

/// Record the real sizes of disks
///
/// Use it after a disk was resized without Gantry. It changes no disk, and --plan shows what it
/// would record. A smaller size is recorded only if you name the instance, because data may be
/// lost. A replicated disk never becomes larger.
///
/// Example: gantry cluster repair-disk-sizes web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance names; all instances by default
    #[arg(value_name = "INSTANCE")]
    instances: Vec<InstanceName>,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let request =
        ctx.request(ClusterRepairDiskSizes { instances: args.instances }, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
