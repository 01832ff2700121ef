//! The `gantry network connect` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_job;
use gantry_framework::options::JobArgs;
use gantry_framework::parse::arguments::{KeyValuesArgument, parse_key_values_argument};
use gantry_framework::parse::nic::parse_nic_overrides;
use gantry_model::names::{GroupName, NetworkName};
use gantry_model::opcodes::NetworkConnect;

/// Let the instances of node groups use a network
///
/// Each group can reach the network in its own way, for example through another bridge. With -N,
/// groups that are already connected get the new mode, link and VLAN, and their guests use them
/// from their next start on.
///
/// Example: gantry network connect -N mode=bridged,link=br1 net1 default
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Network (name or UUID)
    #[arg(value_name = "NETWORK")]
    network_name: NetworkName,
    /// Node groups; the default is all
    #[arg(value_name = "GROUP")]
    groups: Vec<GroupName>,
    /// How the nodes reach the network: mode=, link=, vlan=; the defaults are the cluster's
    #[arg(short = 'N', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    nic_parameters: Option<KeyValuesArgument>,
    /// Connect it even if interfaces outside the network have addresses in its subnet
    #[arg(long)]
    no_conflicts_check: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, mut args: Args) -> Result<(), CommandError> {
    // Without -N, the command only connects further groups, and must not reset the others.
    let replace = args.nic_parameters.is_some();
    let mut overrides = parse_nic_overrides(&args.nic_parameters.unwrap_or_default().0)?;
    if overrides.mode.is_some_and(|mode| !mode.link_kind().is_interface()) {
        // In routed mode the link is a routing table, so do not inherit the cluster's bridge.
        overrides.link.get_or_insert_default();
    }
    let info = ctx.client().await?.query_cluster().await?;
    let params = overrides.apply_to(&info.cluster.nicparams);
    if args.groups.is_empty() {
        args.groups.extend(info.groups.into_iter().map(|group| group.name));
    }
    let connect = |group_name| {
        let op = NetworkConnect {
            group_name,
            network_name: args.network_name.clone(),
            network_mode: params.mode,
            network_link: params.link.clone(),
            network_vlan: params.vlan.clone(),
            replace,
            conflicts_check: !args.no_conflicts_check,
        };
        ctx.request(op, &args.job.op_options())
    };
    let requests = args.groups.into_iter().map(connect).collect();
    run_job(ctx, requests, args.job.submit).await.map(drop)
}
