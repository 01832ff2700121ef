//! `gantry user remove`

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::accounts::{AccountChange, UserName};
use serde_json::json;

/// Remove a user, with all tokens and memberships
///
/// The user's event streams and consoles end within seconds. Instances stay in their projects.
///
/// Example: gantry user remove ann
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the user
    #[arg(value_name = "USER")]
    user: UserName,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if !args.force {
        confirm_or_abort(ctx, &format!("Remove the user {}?", args.user), "Remove the user")
            .await?;
    }
    ctx.client().await?.change_accounts(vec![AccountChange::RemoveUser(args.user.clone())]).await?;
    ctx.set_document(json!({ "user": args.user }));
    Ok(())
}
