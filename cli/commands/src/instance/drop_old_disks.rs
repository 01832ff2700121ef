//! The `gantry instance drop-old-disks` command.

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::InstanceDropOldDisks;

/// Delete the disks that a failover to a replica has left behind
///
/// They have the writes that the replica had missed, and the instance's snapshots. The command also
/// deletes a former replica whose node did not answer when it was removed.
///
/// Example: gantry instance drop-old-disks --force web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name; the full name if the instance has been removed
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { instance_name, force, job } = args;
    if !force && job.takes_effect() {
        let question = format!(
            "This deletes the old disks of instance {instance_name} with all their data. Continue?"
        );
        confirm_or_abort(ctx, &question, "Delete the old disks").await?;
    }
    let request = ctx.request(InstanceDropOldDisks { instance_name }, &job.op_options());
    run_one(ctx, request, job.submit).await.map(drop)
}
