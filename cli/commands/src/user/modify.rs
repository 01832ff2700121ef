//! `gantry user modify`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::accounts::{AccountChange, UserName};
use serde_json::json;

use super::password::read_new_password;
use super::{CLUSTER_RIGHTS, find_right};

/// Change the right or the password of a user, or reset the second factor
///
/// A new password or a reset ends the user's sessions. Tokens stay valid; `gantry token revoke`
/// ends them.
///
/// Example: gantry user modify ann --right operate
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the user
    #[arg(value_name = "USER")]
    user: UserName,
    /// Right for the whole cluster
    #[arg(long, value_name = "RIGHT", value_parser = CLUSTER_RIGHTS)]
    right: Option<String>,
    /// Ask for a new password, or read it from standard input
    #[arg(long)]
    password: bool,
    /// Remove the second factor and the recovery codes, so that the password alone is a login
    #[arg(long)]
    reset_second_factor: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let mut changes = Vec::new();
    if let Some(word) = &args.right {
        changes.push(AccountChange::SetRight(args.user.clone(), find_right(word)));
    }
    if args.password {
        let password = read_new_password(ctx).await?;
        let hash = ctx.machine.hash_password(&password);
        changes.push(AccountChange::SetPassword(args.user.clone(), hash));
    }
    if args.reset_second_factor {
        changes.push(AccountChange::RemoveSecondFactor(args.user.clone()));
    }
    if changes.is_empty() {
        return Err(CommandError::argument("give --right, --password or --reset-second-factor"));
    }
    ctx.client().await?.change_accounts(changes).await?;
    ctx.set_document(json!({ "user": args.user }));
    Ok(())
}
