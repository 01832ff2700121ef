//! `gantry cluster redist-conf`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::{JobArgs, SubmitArgs};
use gantry_model::opcodes::ClusterRedistConf;

/// Run the hooks for a changed configuration
///
/// The log already keeps the configuration on all master candidates up to date, so this only runs
/// the config-update hooks. `gantry cluster info` names candidates that do not respond.
///
/// Example: gantry cluster redist-conf
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Submit the job even if the queue is drained
    #[arg(long)]
    yes_do_it: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let request = ctx.request(ClusterRedistConf {}, &args.job.op_options());
    let options = SubmitArgs { ignores_drain: args.yes_do_it, ..args.job.submit };
    run_one(ctx, request, options).await.map(drop)
}
