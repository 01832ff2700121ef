//! The `gantry job cancel` command.

use futures_util::FutureExt as _;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

use super::selection::{JobSelectionArgs, apply_to_selected};

/// Cancel jobs
///
/// Jobs that are queued or wait for locks end at once. So does a job that waits for a guest to shut
/// down: the guest keeps running, but may still act on the shutdown request. Any other running job
/// finishes its current opcode and then stops.
///
/// Example: gantry job cancel 12
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    selection: JobSelectionArgs,
    /// Also kill running jobs
    ///
    /// Such a job fails after its current step, and is rolled back. An opcode that is past the
    /// point of no return, such as a migration whose guest has arrived, runs to its end.
    #[arg(long)]
    kill: bool,
    /// Confirm --kill
    #[arg(long, alias = "ya-rly")]
    yes_do_it: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: &Args) -> Result<(), CommandError> {
    let kill = args.kill;
    if kill && !args.yes_do_it && !ctx.globals.yes {
        let text = "The --kill option must be confirmed with --yes-do-it";
        return Err(CommandError::argument(text));
    }
    let question = if kill { "KILL job(s) listed above?" } else { "Cancel job(s) listed above?" };
    apply_to_selected(ctx, &args.selection, question, |client, job| {
        async move {
            let canceled = client.cancel_job(job, kill).await?;
            Ok((canceled.is_success(), canceled.text(job)))
        }
        .boxed()
    })
    .await
}
