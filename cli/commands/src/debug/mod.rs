//! `gantry debug`, `gnt-debug`

mod actors;
mod delay;
mod flight;
mod fmtjson;
mod iallocator;
mod links;
mod listrunner;
mod locks;
mod metad;
mod nodes;
mod submit_job;
mod test_jobqueue;
mod test_osparams;
mod vcluster_setup;
mod wconfd;

use crate::context::Context;
use crate::error::CommandError;

/// Commands for tests and for looking inside.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum DebugCommand {
    Delay(delay::Args),
    SubmitJob(submit_job::Args),
    Iallocator(iallocator::Args),
    Locks(locks::Args),
    Actors(actors::Args),
    Flight(flight::Args),
    Links(links::Args),
    TestJobqueue(test_jobqueue::Args),
    TestOsparams(test_osparams::Args),
    Wconfd(wconfd::Args),
    Metad(metad::Args),
    Fmtjson(fmtjson::Args),
    Listrunner(listrunner::Args),
    VclusterSetup(vcluster_setup::Args),
}

impl DebugCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Delay(args) => delay::run(ctx, args).await,
            Self::SubmitJob(args) => submit_job::run(ctx, args).await,
            Self::Iallocator(args) => iallocator::run(ctx, args).await,
            Self::Locks(args) => locks::run(ctx, args).await,
            Self::Actors(args) => actors::run(ctx, args).await,
            Self::Flight(args) => flight::run(ctx, args).await,
            Self::Links(args) => links::run(ctx, args).await,
            Self::TestJobqueue(args) => test_jobqueue::run(ctx, args).await,
            Self::TestOsparams(args) => test_osparams::run(ctx, args).await,
            Self::Wconfd(args) => wconfd::run(ctx, args).await,
            Self::Metad(args) => metad::run(ctx, args).await,
            Self::Fmtjson(args) => fmtjson::run(ctx, args).await,
            Self::Listrunner(args) => listrunner::run(ctx, args).await,
            Self::VclusterSetup(args) => vcluster_setup::run(ctx, args).await,
        }
    }
}
