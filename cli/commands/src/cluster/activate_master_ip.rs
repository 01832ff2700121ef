//! `gantry cluster activate-master-ip`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::opcodes::ClusterActivateMasterIp;

/// Activate the master IP address
///
/// The master does this automatically. Use the command if somebody has removed the address. It is
/// harmless if the address is active.
///
/// Example: gantry cluster activate-master-ip
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let request = ctx.request(ClusterActivateMasterIp {}, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await?;
    Ok(())
}
