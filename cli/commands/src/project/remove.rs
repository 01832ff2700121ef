//! `gantry project remove`

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::accounts::AccountChange;
use gantry_model::names::ProjectName;
use serde_json::json;

/// Remove a project that has no instances, and revoke the tokens for it
///
/// Example: gantry project remove shop
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the project
    #[arg(value_name = "PROJECT")]
    project: ProjectName,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if !args.force {
        confirm_or_abort(
            ctx,
            &format!("Remove the project {}?", args.project),
            "Remove the project",
        )
        .await?;
    }
    ctx.client()
        .await?
        .change_accounts(vec![AccountChange::RemoveProject(args.project.clone())])
        .await?;
    ctx.set_document(json!({ "project": args.project }));
    Ok(())
}
