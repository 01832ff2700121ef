//! `gantry cluster deactivate-master-ip`

use gantry_framework::confirm::confirm;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::opcodes::ClusterDeactivateMasterIp;

/// Deactivate the master IP address
///
/// Clients can then reach the master only at its node's own address, until you activate the master
/// IP again or another node becomes the master.
///
/// Example: gantry cluster deactivate-master-ip --yes
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Args {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    job: JobArgs,
}

/// The prompt that Ganeti shows.
const QUESTION: &str = "This will disable the master IP. All the open connections to the master \
    IP will be closed. To reach the master you will need to use its node IP. Continue?";

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let needs_confirmation = !args.yes && args.job.takes_effect();
    if needs_confirmation && !confirm(ctx, QUESTION, "Deactivate the master IP").await? {
        return Err(CommandError::new(CommandErrorKind::Declined, Failure::Declined));
    }
    let request = ctx.request(ClusterDeactivateMasterIp {}, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await?;
    Ok(())
}
