//! The `gantry project` commands.

mod add;
mod add_member;
mod list;
mod modify;
mod remove;
mod remove_member;
mod settings;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

/// Commands on projects.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum ProjectCommand {
    Add(add::Args),
    List(list::Args),
    Modify(modify::Args),
    Remove(remove::Args),
    AddMember(add_member::Args),
    RemoveMember(remove_member::Args),
}

impl ProjectCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Add(args) => add::run(ctx, args).await,
            Self::List(args) => list::run(ctx, args).await,
            Self::Modify(args) => modify::run(ctx, args).await,
            Self::Remove(args) => remove::run(ctx, args).await,
            Self::AddMember(args) => add_member::run(ctx, args).await,
            Self::RemoveMember(args) => remove_member::run(ctx, args).await,
        }
    }
}
