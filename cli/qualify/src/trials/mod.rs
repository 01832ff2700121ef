//! Carries out a plan. Each check is recorded as soon as it has ended.

pub(crate) mod fencing;
mod network;
mod storage;

use futures_util::{StreamExt as _, stream};

use crate::cleanup::remove_instance;
use crate::plan::Plan;
use crate::session::Session;

/// Runs all trials, with at most `parallel` guests that test storage at the same time.
pub(crate) async fn run_all(session: &Session<'_>, plan: &Plan, parallel: usize) {
    let trials: Vec<_> = plan.guests.iter().map(|trial| storage::run(session, trial)).collect();
    stream::iter(trials).buffer_unordered(parallel).count().await;
    for trial in &plan.networks {
        network::run(session, trial).await;
    }
    let mut is_safe = true;
    for trial in &plan.fencing {
        // After a failure a machine may be off, and the cluster may not be able to spare another.
        if is_safe {
            is_safe = storage::run(session, trial).await;
        } else {
            storage::skip(session, &trial.checks()).await;
        }
    }
}

/// Frees the memory and disk of a guest early. The final cleanup reports it if that fails.
async fn discard_guest(session: &Session<'_>, number: u32) {
    let _is_left = remove_instance(session.cluster, session.run, number).await;
}
