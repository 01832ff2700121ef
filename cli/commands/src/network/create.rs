//! The `gantry network create` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::config::Subnet;
use gantry_model::names::{NetworkName, ProjectName};
use gantry_model::opcodes::NetworkCreate;

/// Create a private network that spans all nodes
///
/// Guests get their addresses by DHCP, find each other by name, and reach the outside through NAT.
/// They cannot reach other private networks or the nodes. No network card is reconfigured. The
/// nodes need the packages nftables and dnsmasq-base, and exchange the guests' packets on UDP port
/// 4789, without encryption. To describe a network that already exists, use `gantry network add`.
///
/// Example: gantry network create backend
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the new network
    #[arg(value_name = "NAME")]
    network_name: NetworkName,
    /// IPv4 subnet from /16 to /26; the default is a /20 that no node routes
    #[arg(long, value_name = "SUBNET")]
    subnet: Option<Subnet>,
    /// IPv6 subnet, a /64; the default is a random one in fd00::/8
    #[arg(long, value_name = "SUBNET")]
    subnet6: Option<Subnet>,
    /// MTU of guests in bytes; the default is 1450, or less if the nodes need that
    #[arg(long, value_name = "BYTES")]
    mtu: Option<u32>,
    /// Project that owns the network; only its instances can use it
    #[arg(long, value_name = "PROJECT")]
    project: Option<ProjectName>,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let op = NetworkCreate {
        network_name: args.network_name,
        subnet: args.subnet,
        subnet6: args.subnet6,
        mtu: args.mtu,
        project: args.project,
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
