//! The `gantry job change-priority` command.

use futures_util::FutureExt as _;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::options::Priority;

use super::selection::{JobSelectionArgs, apply_to_selected};

/// Change the priority of jobs
///
/// An opcode that is already running keeps its priority. A job that is waiting for locks moves to
/// its new place in the queue.
///
/// Example: gantry job change-priority --priority high 12
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    selection: JobSelectionArgs,
    /// New priority
    #[arg(long, value_enum)]
    priority: Option<Priority>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: &Args) -> Result<(), CommandError> {
    let Some(priority) = args.priority.map(Priority::number) else {
        ctx.warn("--priority option must be given.")?;
        return Err(CommandError::new(CommandErrorKind::Failed, Failure::Declined));
    };
    let question = "Change priority of job(s) listed above?";
    apply_to_selected(ctx, &args.selection, question, |client, job| {
        async move {
            let changed = client.change_job_priority(job, priority).await?;
            Ok((changed.is_success(), changed.text(job)))
        }
        .boxed()
    })
    .await
}
