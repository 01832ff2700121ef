//! `gantry project remove-member`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::accounts::{AccountChange, ProjectChange, UserName};
use gantry_model::names::ProjectName;
use serde_json::json;

/// Take a user out of a project; the user's jobs that still wait there fail
///
/// Example: gantry project remove-member shop ann
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the project
    #[arg(value_name = "PROJECT")]
    project: ProjectName,
    /// Name of the user
    #[arg(value_name = "USER")]
    user: UserName,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let change = ProjectChange::Member(args.user.clone(), None);
    ctx.client()
        .await?
        .change_accounts(vec![AccountChange::ChangeProject(args.project, change)])
        .await?;
    ctx.set_document(json!({ "user": args.user }));
    Ok(())
}
