//! `gantry cluster redist-conf`

use gantry_model::opcodes::ClusterRedistConf;

use crate::context::Context;
use crate::error::CommandError;
use crate::jobs::run_one;
use crate::options::JobArgs;

/// Run the hooks for a changed configuration
///
/// The log already keeps the configuration on all master candidates up to date, so this only runs
/// the config-update hooks. `gantry cluster info` names candidates that do not respond.
///
/// Example: gantry cluster redist-conf
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Ignored: Gantry does not ask for confirmation
    #[arg(long)]
    yes_do_it: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let request = ctx.request(ClusterRedistConf {}, &args.job.op());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
