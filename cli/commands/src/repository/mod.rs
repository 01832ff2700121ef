//! The `gantry repository` commands.

mod add;
mod list;
mod modify;
mod remove;
mod settings;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::names::RepositoryName;

pub(crate) use self::settings::{read_s3_secrets, read_secret, read_short_file};

/// Commands on repositories of backups.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum RepositoryCommand {
    Add(add::Args),
    List(list::Args),
    Modify(modify::Args),
    Remove(remove::Args),
}

impl RepositoryCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Add(args) => add::run(ctx, args).await,
            Self::List(args) => list::run(ctx, args).await,
            Self::Modify(args) => modify::run(ctx, args).await,
            Self::Remove(args) => remove::run(ctx, args).await,
        }
    }
}

/// The argument that selects the repository for a backup command.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RepositoryArg {
    /// Repository; needed only if the cluster has several
    #[arg(short, long, value_name = "NAME")]
    pub(crate) repository: Option<RepositoryName>,
}
