//! The `gantry backup` commands, also available as `gnt-backup`.

mod catalog;
mod copy;
mod create;
mod drill;
mod export;
mod extract;
mod forget;
pub(crate) mod identity;
mod import;
mod list;
mod list_fields;
mod r#move;
mod protect;
mod prune;
mod remove;
mod restore;
mod restore_disks;
mod verify;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

/// Commands on backups and exports.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum BackupCommand {
    Create(create::Args),
    Catalog(catalog::Args),
    Restore(Box<restore::Args>),
    RestoreDisks(restore_disks::Args),
    Extract(extract::Args),
    Verify(verify::Args),
    Copy(copy::Args),
    Drill(drill::Args),
    /// Keep a backup, whatever the repository's rules say
    ///
    /// It neither expires nor can be forgotten until `gantry backup unprotect`.
    ///
    /// Example: gantry backup protect 658123e4a1b2c
    Protect(protect::Args),
    /// Let a protected backup expire again
    ///
    /// The next prune removes it, unless one of the repository's rules keeps it.
    ///
    /// Example: gantry backup unprotect 658123e4a1b2c
    Unprotect(protect::Args),
    Prune(prune::Args),
    Forget(forget::Args),
    Export(export::Args),
    Import(Box<import::Args>),
    Move(Box<r#move::Args>),
    List(list::Args),
    ListFields(list_fields::Args),
    Remove(remove::Args),
}

impl BackupCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Create(args) => create::run(ctx, args).await,
            Self::Catalog(args) => catalog::run(ctx, args).await,
            Self::Restore(args) => restore::run(ctx, *args).await,
            Self::RestoreDisks(args) => restore_disks::run(ctx, args).await,
            Self::Extract(args) => extract::run(ctx, args).await,
            Self::Verify(args) => verify::run(ctx, args).await,
            Self::Copy(args) => copy::run(ctx, args).await,
            Self::Drill(args) => drill::run(ctx, args).await,
            Self::Protect(args) => protect::run(ctx, args, true).await,
            Self::Unprotect(args) => protect::run(ctx, args, false).await,
            Self::Prune(args) => prune::run(ctx, args).await,
            Self::Forget(args) => forget::run(ctx, args).await,
            Self::Export(args) => export::run(ctx, args).await,
            Self::Import(args) => import::run(ctx, *args).await,
            Self::Move(args) => r#move::run(ctx, *args).await,
            Self::List(args) => list::run(ctx, args).await,
            Self::ListFields(args) => list_fields::run(ctx, &args),
            Self::Remove(args) => remove::run(ctx, args).await,
        }
    }
}
