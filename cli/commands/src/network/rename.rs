//! The `gantry network rename` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::NetworkName;
use gantry_model::opcodes::NetworkRename;

/// Rename a network
///
/// Example: gantry network rename net1 dmz
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Network (name or UUID)
    #[arg(value_name = "NETWORK")]
    network_name: NetworkName,
    /// New name; no other network may have it
    #[arg(value_name = "NEWNAME")]
    new_name: NetworkName,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { network_name, new_name, job } = args;
    let request = ctx.request(NetworkRename { network_name, new_name }, &job.op_options());
    run_one(ctx, request, job.submit).await.map(drop)
}
