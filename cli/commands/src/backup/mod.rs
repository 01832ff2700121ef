//! `gantry backup`, `gnt-backup`.

mod export;
mod import;
mod list;
mod list_fields;
mod remove;

use crate::context::Context;
use crate::error::CommandError;

/// Commands on exports.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum BackupCommand {
    Export(export::Args),
    Import(Box<import::Args>),
    List(list::Args),
    ListFields(list_fields::Args),
    Remove(remove::Args),
}

impl BackupCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Export(args) => export::run(ctx, args).await,
            Self::Import(args) => import::run(ctx, *args).await,
            Self::List(args) => list::run(ctx, args).await,
            Self::ListFields(args) => list_fields::run(ctx, &args),
            Self::Remove(args) => remove::run(ctx, args).await,
        }
    }
}
