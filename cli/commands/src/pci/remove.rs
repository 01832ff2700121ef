//! The `gantry pci remove` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::PciPoolName;
use gantry_model::opcodes::PciPoolRemove;

/// Remove a pool that no instance or network uses
///
/// Devices that guests have had stay bound to vfio-pci until their node reboots.
///
/// Example: gantry pci remove gpu
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the pool
    #[arg(value_name = "POOL")]
    name: PciPoolName,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let op = PciPoolRemove { name: args.name };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
