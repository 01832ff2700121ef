//! `gantry user add`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::accounts::{AccountChange, UserName};
use serde_json::json;

use super::password::read_new_password;
use super::{CLUSTER_RIGHTS, find_right};

/// Add a user, who can log in at every gateway
///
/// It asks for a password of at least 8 characters, or reads one line from standard input. The
/// users oidc:NAME and oidc:@GROUP log in at the OpenID provider instead.
///
/// Rights: `list` is what Ganeti shows to anyone; `read` is everything else to read; `operate` adds
/// start, stop, reboot and consoles; `write` is everything, which amounts to root on all nodes.
/// With `none`, the user has only the roles that `gantry project add-member` gives.
///
/// Example: gantry user add monitoring --right read --no-password
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the user
    #[arg(value_name = "USER")]
    user: UserName,
    /// Right for the whole cluster
    #[arg(long, value_name = "RIGHT", value_parser = CLUSTER_RIGHTS, default_value = "none")]
    right: String,
    /// The user can only use tokens
    #[arg(long)]
    no_password: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let mut changes = vec![
        AccountChange::AddUser(args.user.clone()),
        AccountChange::SetRight(args.user.clone(), find_right(&args.right)),
    ];
    if !args.no_password && !args.user.is_from_provider() {
        let password = read_new_password(ctx).await?;
        let hash = ctx.machine.hash_password(&password);
        changes.push(AccountChange::SetPassword(args.user.clone(), hash));
    }
    ctx.client().await?.change_accounts(changes).await?;
    ctx.set_document(json!({ "user": args.user }));
    Ok(())
}
