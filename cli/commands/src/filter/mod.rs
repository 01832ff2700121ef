//! The `gantry filter` commands, also available as `gnt-filter`.

mod add;
mod delete;
mod info;
mod list;
mod list_fields;
mod replace;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

/// Commands on job filters.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum FilterCommand {
    Add(add::Args),
    List(list::Args),
    ListFields(list_fields::Args),
    #[command(visible_alias = "show")]
    Info(info::Args),
    Replace(replace::Args),
    Delete(delete::Args),
}

impl FilterCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Add(args) => add::run(ctx, args).await,
            Self::List(args) => list::run(ctx, args).await,
            Self::ListFields(args) => list_fields::run(ctx, args).await,
            Self::Info(args) => info::run(ctx, args).await,
            Self::Replace(args) => replace::run(ctx, args).await,
            Self::Delete(args) => delete::run(ctx, args).await,
        }
    }
}
