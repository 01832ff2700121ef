//! `gantry debug metad`. The metadata service is part of each node's daemon.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use serde_json::json;

/// Check that the daemon with this machine's metadata service answers
///
/// Example: gantry debug metad echo hello
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// What to ask
    #[arg(value_name = "FUNCTION", value_parser = ["echo"])]
    function: String,
    /// The text to print when it has answered
    text: String,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    ctx.client().await?.list_local_guests(false).await?;
    ctx.set_document(json!({ "answer": args.text }));
    ctx.print_line(&format!("Answer: {}", args.text))
}
