//! The `gantry state` commands, which export, inspect and recover the cluster's state.

mod export;
mod import;
mod recover;
mod sanitize;
mod shell;

pub(crate) use export::{load_configuration, save};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

/// What the operator must check before instances are started on a recovered cluster.
const CHECK_INSTANCES_NOTE: &str = "Instances are not started automatically until you run `gantry \
                          cluster watcher continue`. First start the daemons of all nodes and look \
                          at `gantry instance list`: a recently moved instance may be running on a \
                          different node than recorded (ERROR_wrongnode). Job numbers jump ahead, \
                          so that no number of a lost job is used again.";

const MORE_CANDIDATES_NOTE: &str =
    "Then make other nodes master candidates: gantry node modify --master-candidate yes NAME";

/// Tells the operator that old copies of the cluster key become outdated.
const NEW_KEY_NOTE: &str = "The first start creates a new cluster key. Back it up again: the old \
                       copy cannot decrypt later exports";

/// Commands on the state of the cluster as a whole.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum StateCommand {
    Export(export::Args),
    Import(import::Args),
    Recover(recover::Args),
    Sanitize(sanitize::Args),
    Shell(shell::Args),
}

impl StateCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Export(args) => export::run(ctx, args).await,
            Self::Import(args) => import::run(ctx, args).await,
            Self::Recover(args) => recover::run(ctx, args).await,
            Self::Sanitize(args) => sanitize::run(ctx, args).await,
            Self::Shell(args) => shell::run(ctx, args).await,
        }
    }
}
