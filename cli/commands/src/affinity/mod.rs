//! The `gantry affinity` commands. A rule is a setting of its instances, so they only query and
//! change those.

mod add;
mod list;
mod members;
mod remove;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

/// Commands on the rules that keep instances together or apart.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum AffinityCommand {
    Add(add::Args),
    List(list::Args),
    Remove(remove::Args),
}

impl AffinityCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Add(args) => add::run(ctx, args).await,
            Self::List(args) => list::run(ctx, args).await,
            Self::Remove(args) => remove::run(ctx, args).await,
        }
    }
}
