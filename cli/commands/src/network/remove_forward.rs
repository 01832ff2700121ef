//! The `gantry network remove-forward` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::config::private_network::NodePort;
use gantry_model::names::NetworkName;
use gantry_model::opcodes::NetworkRemoveForward;

/// Stop forwarding a port of the nodes
///
/// Connections that are already open continue.
///
/// Example: gantry network remove-forward backend 8080
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Private network (name or UUID)
    #[arg(value_name = "NETWORK")]
    network_name: NetworkName,
    /// Port of the nodes, such as 8080 or 5353/udp
    #[arg(value_name = "PORT")]
    port: NodePort,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let op = NetworkRemoveForward { network_name: args.network_name, port: args.port };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
