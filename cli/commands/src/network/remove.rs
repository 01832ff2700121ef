//! The `gantry network remove` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::NetworkName;
use gantry_model::opcodes::NetworkRemove;

/// Remove a network
///
/// No instance may use it. One from `gantry network add` must be disconnected first.
///
/// Example: gantry network remove net1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Network (name or UUID)
    #[arg(value_name = "NETWORK")]
    network_name: NetworkName,
    /// Ignored: a connected network is never removed
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let request =
        ctx.request(NetworkRemove { network_name: args.network_name }, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
