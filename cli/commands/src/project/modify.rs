//! `gantry project modify`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::names::ProjectName;
use serde_json::json;

use super::settings::SettingsArgs;

/// Change what a project may use
///
/// Its instances keep what they have, even if that is more than the new quota.
///
/// Example: gantry project modify shop --max-disk 2T
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the project
    #[arg(value_name = "PROJECT")]
    project: ProjectName,
    #[command(flatten)]
    settings: SettingsArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let changes = args.settings.into_changes(&args.project);
    if changes.is_empty() {
        return Err(CommandError::argument("give at least one setting to change"));
    }
    ctx.client().await?.change_accounts(changes).await?;
    ctx.set_document(json!({ "project": args.project }));
    Ok(())
}
