//! The `gantry user` commands.

mod add;
mod list;
mod modify;
pub(crate) mod password;
mod remove;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::accounts::Right;

/// Commands on users.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum UserCommand {
    Add(add::Args),
    List(list::Args),
    Modify(modify::Args),
    Remove(remove::Args),
}

impl UserCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Add(args) => add::run(ctx, args).await,
            Self::List(args) => list::run(ctx, args).await,
            Self::Modify(args) => modify::run(ctx, args).await,
            Self::Remove(args) => remove::run(ctx, args).await,
        }
    }
}

/// The values of `--right`.
const CLUSTER_RIGHTS: [&str; 5] = ["none", "list", "read", "operate", "write"];

/// Returns `None` for the word `none`.
pub(crate) fn find_right(word: &str) -> Option<Right> {
    Right::ALL.into_iter().find(|right| right.as_str() == word)
}
