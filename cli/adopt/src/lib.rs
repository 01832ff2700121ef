//! Takes over a running Ganeti cluster, and hands it back: the work behind `gantry adopt`.
//!
//! The command runs on Ganeti's master. Until the cluster exists, and after it has ended, it
//! reaches the nodes through Ganeti's ssh setup, and keeps its progress in a file. In between, the
//! master moves the guests in a workflow. `docs/design/adoption.md` has the invariants.

mod check;
mod cluster;
mod config;
mod error;
mod ganeti;
mod hand_back;
mod journal;
mod node;
mod report;
mod ssh;
mod start;
mod trial;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::machine::tools::AdoptAction;

/// Runs one of the commands of `gantry adopt`.
///
/// # Errors
/// Says what has failed, and which command continues.
pub async fn run(ctx: &mut Context<'_>, action: AdoptAction) -> Result<(), CommandError> {
    match action {
        AdoptAction::Check => check::run(ctx).await,
        AdoptAction::Start { force } => start::run(ctx, force).await,
        AdoptAction::Status => trial::show_status(ctx).await,
        AdoptAction::HandBack { force, restart, lost_nodes } => {
            hand_back::run(ctx, force, restart, &lost_nodes).await
        }
        AdoptAction::Commit { force } => trial::commit(ctx, force).await,
        AdoptAction::Serve => node::serve(ctx).await,
    }
}
