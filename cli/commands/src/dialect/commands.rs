//! The commands that only exist in `gantry`'s dialect.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

use crate::instance::gantry::{create, delete, list, migrate, set, show, show_snapshot, stop};
use crate::top::status;
use crate::{import, job, manifest, node, recycle_bin, storage};

/// Each is named by its noun and verb, and takes the place of a shared command with that name.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum GantryOnlyCommand {
    Status(status::Args),
    Undo(job::undo::Args),
    Apply(manifest::apply::Args),
    Export(manifest::export::Args),
    Import(Box<import::Args>),
    #[command(name = "instance create")]
    Create(Box<create::Args>),
    #[command(name = "instance list")]
    List(list::Args),
    #[command(name = "instance show")]
    Show(show::Args),
    #[command(name = "instance set")]
    Set(Box<set::Args>),
    #[command(name = "instance stop")]
    Stop(stop::Args),
    #[command(name = "instance migrate")]
    Migrate(migrate::Args),
    #[command(name = "instance delete")]
    Delete(delete::Args),
    #[command(name = "bin list")]
    ListBin(recycle_bin::list::Args),
    #[command(name = "bin restore")]
    Restore(recycle_bin::restore::Args),
    #[command(name = "bin purge")]
    Purge(recycle_bin::purge::Args),
    #[command(name = "snapshot show")]
    ShowSnapshot(show_snapshot::Args),
    #[command(name = "node show")]
    ShowNode(node::show::Args),
    #[command(name = "job show")]
    ShowJob(job::show::Args),
    #[command(name = "storage attach")]
    AttachStorage(storage::attach::Args),
    #[command(name = "cluster balance")]
    Balance(gantry_htools::BalanceArgs),
}

impl GantryOnlyCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Status(args) => status::run(ctx, args).await,
            Self::Undo(args) => job::undo::run(ctx, args).await,
            Self::Apply(args) => manifest::apply::run(ctx, args).await,
            Self::Export(args) => manifest::export::run(ctx, args).await,
            Self::Import(args) => import::run(ctx, *args).await,
            Self::Create(args) => create::run(ctx, *args).await,
            Self::List(args) => list::run(ctx, args).await,
            Self::Show(args) => show::run(ctx, args).await,
            Self::Set(args) => set::run(ctx, *args).await,
            Self::Stop(args) => stop::run(ctx, args).await,
            Self::Migrate(args) => migrate::run(ctx, args).await,
            Self::Delete(args) => delete::run(ctx, args).await,
            Self::ListBin(args) => recycle_bin::list::run(ctx, args).await,
            Self::Restore(args) => recycle_bin::restore::run(ctx, args).await,
            Self::Purge(args) => recycle_bin::purge::run(ctx, args).await,
            Self::ShowSnapshot(args) => show_snapshot::run(ctx, args).await,
            Self::ShowNode(args) => node::show::run(ctx, args).await,
            Self::ShowJob(args) => job::show::run(ctx, args).await,
            Self::AttachStorage(args) => storage::attach::run(ctx, args).await,
            Self::Balance(args) => gantry_htools::balance_cluster(ctx, args).await,
        }
    }

    pub(crate) fn noun(&self) -> &'static str {
        match self {
            Self::Status(_) => "status",
            Self::Apply(_) => "apply",
            Self::Export(_) => "export",
            Self::Import(_) => "import",
            Self::ListBin(_) | Self::Restore(_) | Self::Purge(_) => "bin",
            Self::ShowNode(_) => "node",
            Self::ShowJob(_) | Self::Undo(_) => "job",
            Self::AttachStorage(_) => "storage",
            Self::Balance(_) => "cluster",
            _ => "instance",
        }
    }
}
