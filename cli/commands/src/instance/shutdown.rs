//! The `gantry instance shutdown` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::options::JobArgs;
use gantry_framework::parse::duration::parse_duration;
use gantry_model::opcodes::InstanceShutdown;
use gantry_model::units::Millis;

use super::many::submit_for_each;
use super::selection::InstanceSelectionArgs;

/// Stop instances
///
/// The guest is asked to shut down, and killed if it has not done so in time. To kill a guest that
/// is already being shut down, run the command again with `--timeout 0`. To let it run, cancel the
/// job.
///
/// Example: gantry instance shutdown --timeout 30 web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    instances: InstanceSelectionArgs,
    /// Time for the guest to shut down before it is killed; 0 kills it at once
    #[arg(long, value_name = "TIME", default_value = "120", value_parser = parse_duration)]
    pub(super) timeout: Millis,
    /// Stop the instance even if it is marked offline
    #[arg(short, long)]
    force: bool,
    /// If the node is offline, only record that the instance should be down
    #[arg(long)]
    ignore_offline: bool,
    /// Do not record that the instance should be down
    #[arg(long)]
    no_remember: bool,
    /// If the instance is suspended, delete its saved memory, so that it boots at the next start
    #[arg(long)]
    discard_memory: bool,
    #[command(flatten)]
    pub(super) job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let timeout = args.timeout.into();
    let no_remember = args.no_remember;
    let force = args.force;
    let discard_memory = args.discard_memory;
    let ignore_offline_nodes = args.ignore_offline;
    submit_for_each(ctx, "shutdown", &args.instances, args.job, |target| {
        let instance_name = target.name.clone();
        let op = InstanceShutdown {
            instance_name,
            timeout,
            no_remember,
            force,
            ignore_offline_nodes,
            discard_memory,
        };
        Ok(op.into())
    })
    .await
}
