//! `gantry project add-member`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::accounts::{AccountChange, ProjectChange, Role, UserName};
use gantry_model::names::ProjectName;
use serde_json::json;

/// Give a user a role in a project, or another role
///
/// A viewer sees its instances. An operator also starts and stops them, and uses their consoles. A
/// manager also creates, changes, reinstalls, snapshots, restores and removes them.
///
/// Example: gantry project add-member shop ann --role manager
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the project
    #[arg(value_name = "PROJECT")]
    project: ProjectName,
    /// Name of the user
    #[arg(value_name = "USER")]
    user: UserName,
    /// What the user may do
    #[arg(long, value_name = "ROLE", value_parser = Role::ALL.map(Role::as_str),
        default_value = "viewer")]
    role: String,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let role = Role::ALL.into_iter().find(|role| role.as_str() == args.role);
    let change = ProjectChange::Member(args.user.clone(), role);
    ctx.client()
        .await?
        .change_accounts(vec![AccountChange::ChangeProject(args.project, change)])
        .await?;
    ctx.set_document(json!({ "user": args.user }));
    Ok(())
}
