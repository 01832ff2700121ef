//! The `gantry network add` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::config::{Address, AddressRange, MacPrefix, Subnet};
use gantry_model::names::NetworkName;
use gantry_model::opcodes::NetworkAdd;

/// Create a network, from which interfaces get their IP addresses
///
/// It can have an IPv4 subnet, an IPv6 subnet, both or neither. Instances can use it after `gantry
/// network connect`. Guests get its settings from cloud-init or from their OS scripts; Gantry runs
/// no DHCP server for it. For a network that needs no setup, use `gantry network create`.
///
/// Example: gantry network add --network 192.0.2.0/24 --gateway 192.0.2.1 net1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the new network
    #[arg(value_name = "NAME")]
    network_name: NetworkName,
    /// IPv4 subnet, for example 192.0.2.0/24
    #[arg(long, value_name = "SUBNET")]
    network: Option<Subnet>,
    /// IPv4 address of the router, which may be outside the subnet
    #[arg(long, value_name = "ADDRESS")]
    gateway: Option<Address>,
    /// IPv6 subnet, for example 2001:db8::/64
    #[arg(long, value_name = "SUBNET")]
    network6: Option<Subnet>,
    /// IPv6 address of the router
    #[arg(long, value_name = "ADDRESS")]
    gateway6: Option<Address>,
    /// First three bytes of new MAC addresses; the default is the cluster's
    #[arg(short, long, value_name = "PREFIX")]
    mac_prefix: Option<MacPrefix>,
    /// Up to three name servers for guests
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',')]
    name_servers: Vec<Address>,
    /// Up to six domains in which guests look up short names
    #[arg(long, value_name = "DOMAINS", value_delimiter = ',')]
    search_domains: Vec<String>,
    /// MTU of guests, from 1280 to 65521 bytes; by default they use their own
    #[arg(long, value_name = "BYTES")]
    mtu: Option<u32>,
    /// Addresses or ranges (FIRST-LAST) that no instance may get
    #[arg(long, value_name = "RANGES", value_delimiter = ',')]
    add_reserved_ips: Vec<AddressRange>,
    /// Ranges from which ip=pool takes addresses; the default is the whole subnet
    #[arg(long, value_name = "RANGES", value_delimiter = ',')]
    add_pools: Vec<AddressRange>,
    /// Do not reserve the addresses of the nodes and the master IP
    #[arg(long)]
    no_conflicts_check: bool,
    /// Tags of the network
    #[arg(long, value_name = "TAG,...", value_delimiter = ',')]
    tags: Vec<String>,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let op = NetworkAdd {
        network_name: args.network_name,
        network: args.network,
        gateway: args.gateway,
        network6: args.network6,
        gateway6: args.gateway6,
        mac_prefix: args.mac_prefix,
        name_servers: args.name_servers,
        search_domains: args.search_domains,
        mtu: args.mtu,
        add_reserved_ips: args.add_reserved_ips,
        add_pools: args.add_pools,
        conflicts_check: !args.no_conflicts_check,
        tags: args.tags,
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
