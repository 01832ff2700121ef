//! The `gantry token` commands.

mod add;
mod list;
mod revoke;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

/// Commands on tokens.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum TokenCommand {
    Add(add::Args),
    List(list::Args),
    Revoke(revoke::Args),
}

impl TokenCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Add(args) => add::run(ctx, args).await,
            Self::List(args) => list::run(ctx, args).await,
            Self::Revoke(args) => revoke::run(ctx, args).await,
        }
    }
}
