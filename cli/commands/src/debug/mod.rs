//! The `gantry debug` commands, also available as `gnt-debug`.

mod actors;
mod delay;
mod flight;
mod iallocator;
mod links;
mod locks;
mod metad;
mod nodes;
mod submit_job;
mod vcluster_setup;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

/// Commands for tests and for looking inside.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum DebugCommand {
    Delay(delay::Args),
    SubmitJob(submit_job::Args),
    #[command(alias = "allocator")]
    Iallocator(iallocator::Args),
    Locks(locks::Args),
    Actors(actors::Args),
    Flight(flight::Args),
    Links(links::Args),
    TestJobqueue(crate::compat::test_jobqueue::Args),
    TestOsparams(crate::compat::test_osparams::Args),
    Wconfd(crate::compat::wconfd::Args),
    Metad(metad::Args),
    Fmtjson(crate::compat::fmtjson::Args),
    Listrunner(crate::compat::listrunner::Args),
    VclusterSetup(vcluster_setup::Args),
}

impl DebugCommand {
    /// Whether the command handles Ctrl-C itself.
    pub(crate) fn handles_interrupt(&self) -> bool {
        matches!(self, Self::Actors(args) if args.handles_interrupt())
    }

    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Delay(args) => delay::run(ctx, args).await,
            Self::SubmitJob(args) => submit_job::run(ctx, args).await,
            Self::Iallocator(args) => iallocator::run(ctx, args).await,
            Self::Locks(args) => locks::run(ctx, args).await,
            Self::Actors(args) => actors::run(ctx, args).await,
            Self::Flight(args) => flight::run(ctx, args).await,
            Self::Links(args) => links::run(ctx, args).await,
            Self::TestJobqueue(args) => crate::compat::test_jobqueue::run(ctx, args).await,
            Self::TestOsparams(args) => crate::compat::test_osparams::run(ctx, args).await,
            Self::Wconfd(args) => crate::compat::wconfd::run(ctx, args).await,
            Self::Metad(args) => metad::run(ctx, args).await,
            Self::Fmtjson(args) => crate::compat::fmtjson::run(ctx, args).await,
            Self::Listrunner(args) => crate::compat::listrunner::run(ctx, args).await,
            Self::VclusterSetup(args) => vcluster_setup::run(ctx, args).await,
        }
    }
}
