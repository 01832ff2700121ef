//! `gantry gateway remove-user`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use serde_json::json;

use crate::installation::gateway::DirectoryArgs;

/// Remove a user from the users file of this gateway
///
/// The user's sessions, event streams and consoles end within seconds.
///
/// Example: gantry gateway remove-user ann
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the user
    name: String,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    directory: DirectoryArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { name, force, directory: DirectoryArgs { directory } } = args;
    if !ctx.machine.list_gateway_users(&directory)?.iter().any(|user| user.name == name) {
        let error = CommandError::argument(format!("the user {name} does not exist"));
        return Err(error.hint("`gantry gateway list-users` shows the users"));
    }
    if !force {
        gantry_framework::confirm::confirm_or_abort(
            ctx,
            &format!("Remove the user {name}?"),
            "Remove the user",
        )
        .await?;
    }
    ctx.machine.change_gateway_user(&directory, &name, None)?;
    ctx.set_document(json!({ "removed": name }));
    ctx.print_line(&format!("Removed the user {name}."))
}
