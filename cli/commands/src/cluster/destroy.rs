//! `gantry cluster destroy`

use gantry_client::LocalTransport;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::opcodes::ClusterDestroy;

/// Destroy the cluster
///
/// First remove all instances, and all nodes except the master.
///
/// Example: gantry cluster destroy --yes-do-it
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Args {
    /// Confirm the command
    #[arg(long, alias = "ya-rly")]
    yes_do_it: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if !args.yes_do_it && !ctx.globals.yes && !args.job.submit.plan {
        ctx.warn(
            "Destroying a cluster is irreversible. If you really want destroy this cluster, supply \
             the --yes-do-it option.",
        )?;
        return Err(CommandError::new(CommandErrorKind::Declined, Failure::Declined));
    }
    let request = ctx.request(ClusterDestroy {}, &args.job.op_options());
    if run_one(ctx, request, args.job.submit).await?.is_none() || !args.job.takes_effect() {
        return Ok(());
    }
    if ctx.globals.endpoint.is_none() && !LocalTransport::wait_for_exit(&ctx.state_dir()).await {
        ctx.warn("The daemon is still stopping; wait for it before you create another cluster.")?;
    }
    ctx.warn(
        "The cluster's log and keys are kept in the state directory, in a folder whose name begins \
         with left-. Delete it when you no longer need them.",
    )
}
