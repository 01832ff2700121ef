//! The `gantry network disconnect` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_job;
use gantry_framework::options::JobArgs;
use gantry_model::names::{GroupName, NetworkName};
use gantry_model::opcodes::NetworkDisconnect;

/// Disconnect a network from node groups whose instances do not use it
///
/// Example: gantry network disconnect net1 default
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Network (name or UUID)
    #[arg(value_name = "NETWORK")]
    network_name: NetworkName,
    /// Node groups; the default is all
    #[arg(value_name = "GROUP")]
    groups: Vec<GroupName>,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { network_name, mut groups, job } = args;
    if groups.is_empty() {
        groups.extend(
            ctx.client().await?.query_cluster().await?.groups.into_iter().map(|group| group.name),
        );
    }
    let disconnect = |group_name| {
        ctx.request(
            NetworkDisconnect { group_name, network_name: network_name.clone() },
            &job.op_options(),
        )
    };
    let requests = groups.into_iter().map(disconnect).collect();
    run_job(ctx, requests, job.submit).await.map(drop)
}
