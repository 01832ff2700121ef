//! `gantry project add`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::accounts::AccountChange;
use gantry_model::names::ProjectName;
use serde_json::json;

use super::settings::SettingsArgs;

/// Add a project, whose members manage its instances within a quota
///
/// `gantry project add-member` adds users to it, and `gantry instance modify --project` instances.
///
/// Example: gantry project add shop --images debian-13 --max-vcpus 16 --max-memory 32G
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the project
    #[arg(value_name = "PROJECT")]
    project: ProjectName,
    #[command(flatten)]
    settings: SettingsArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let mut changes = args.settings.into_changes(&args.project);
    changes.insert(0, AccountChange::AddProject(args.project.clone()));
    ctx.client().await?.change_accounts(changes).await?;
    ctx.set_document(json!({ "project": args.project }));
    Ok(())
}
