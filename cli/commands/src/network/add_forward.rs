//! The `gantry network add-forward` command.

use std::num::NonZeroU16;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::config::private_network::NodePort;
use gantry_model::names::{InstanceName, NetworkName};
use gantry_model::opcodes::NetworkAddForward;

/// Forward a port of the nodes to an instance in a private network
///
/// The port leads to the instance on every address of every node except loopback, wherever the
/// instance runs. Connections survive a live migration. The guest sees them come from a node.
///
/// Example: gantry network add-forward backend 8080 web1 80
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Private network (name or UUID)
    #[arg(value_name = "NETWORK")]
    network_name: NetworkName,
    /// Port of the nodes, such as 8080 or 5353/udp
    #[arg(value_name = "PORT")]
    port: NodePort,
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Port of the guest; the default is the same
    #[arg(value_name = "GUEST_PORT")]
    guest_port: Option<NonZeroU16>,
    /// Show the guest the client's address
    ///
    /// Only the instance's current node then forwards the port, and a migration ends the
    /// connections.
    #[arg(long)]
    keep_source: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let op = NetworkAddForward {
        network_name: args.network_name,
        port: args.port,
        instance_name: args.instance_name,
        guest_port: args.guest_port,
        keep_source: args.keep_source,
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
