//! The `gantry local users-setup` command, also available as `users-setup`.

use gantry_framework::confirm::confirm;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_wire::LOCAL_GROUPS;
use serde_json::json;

use crate::installation::gateway::USER;

/// Create the groups whose members may use Gantry on this machine
///
/// Members of gantry-admin may do everything, which makes them root on all nodes. Members of
/// gantry-rdonly may look, and those of gantry-console may also read serial consoles. It also
/// creates the user gantry-gateway, in gantry-admin, for the service of that name.
///
/// Example: gantry local users-setup
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Do not ask for confirmation
    #[arg(long)]
    yes_do_it: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let groups = LOCAL_GROUPS.join(", ");
    let question = format!("Create the groups {groups} and the user {USER} on this machine?");
    if !args.yes_do_it && !confirm(ctx, &question, "Create them").await? {
        let declined = CommandError::new(CommandErrorKind::Declined, Failure::Declined);
        return Err(declined.hint("use --yes-do-it to skip the question"));
    }
    let machine = ctx.machine.clone();
    let mut created = Vec::new();
    for group in LOCAL_GROUPS {
        if machine.create_group(group).await? {
            created.push(group);
            ctx.print_line(&format!("Created the group {group}."))?;
        } else {
            ctx.print_line(&format!("The group {group} exists already."))?;
        }
    }
    if machine.create_user(USER, LOCAL_GROUPS[0]).await? {
        created.push(USER);
        ctx.print_line(&format!("Created the user {USER}."))?;
    }
    ctx.set_document(json!({ "created": created }));
    if created.is_empty() {
        Ok(())
    } else {
        ctx.print_line("Add users with `gpasswd -a USER GROUP`, and restart the daemon.")
    }
}
