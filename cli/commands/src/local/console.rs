//! The `gantry local console` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

use super::guests::{fetch_guests, find_guest};
use crate::instance::{ConsoleHandle, connect};

/// Connect to the serial console of a guest on this machine
///
/// This works like `gantry instance console`, but without the master. Press Ctrl-] to disconnect.
///
/// Example: gantry local console web1.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Guest name, as shown by `gantry local list`
    #[arg(value_name = "GUEST")]
    name: String,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if ctx.json() {
        return Err(CommandError::argument("--json cannot be used with a console"));
    }
    let guest = find_guest(&fetch_guests(ctx, false).await?, &args.name)?;
    let console = ConsoleHandle::local(ctx.client().await?, guest.instance);
    connect(ctx, &console, &guest.name, &format!("gantry local start {}", guest.name)).await
}
