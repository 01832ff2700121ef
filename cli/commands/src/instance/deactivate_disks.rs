//! The `gantry instance deactivate-disks` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::InstanceDeactivateDisks;

/// Take the disks of a stopped instance out of use
///
/// Their replication stops until they are used again. This fails while a disk is mounted.
///
/// Example: gantry instance deactivate-disks web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Do it even if the instance is marked as up; a running guest still keeps its disks
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { instance_name, force, job } = args;
    let request = ctx.request(InstanceDeactivateDisks { instance_name, force }, &job.op_options());
    run_one(ctx, request, job.submit).await.map(drop)
}
