//! `gantry cluster queue`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::messages::ChangeQueue;
use serde_json::json;

/// The action argument of `gantry cluster queue`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum QueueAction {
    /// Refuse new jobs.
    Drain,
    /// Accept them again.
    Undrain,
    /// Say which of the two applies.
    Info,
}

/// Stop or resume accepting new jobs
///
/// While the queue is drained, commands cannot submit jobs. Jobs that are already queued still
/// run, and the master still restarts guests that have died. `gantry filter` can hold back some
/// jobs instead of all.
///
/// Example: gantry cluster queue drain
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// What to do
    #[arg(value_name = "drain|undrain|info", hide_possible_values = true)]
    wanted: QueueAction,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    if args.wanted != QueueAction::Info {
        let drained = args.wanted == QueueAction::Drain;
        client.change_queue(&ChangeQueue::Drain(drained)).await?;
        ctx.set_document(json!({ "drained": drained }));
        return Ok(());
    }
    let drained = client.query_cluster().await?.cluster.settings.queue_drained;
    ctx.set_document(json!({ "drained": drained }));
    ctx.print_line(if drained { "The drain flag is set" } else { "The drain flag is unset" })
}
