//! Giving leadership away. A witness that is elected does nothing else (design.md 8).
//!
//! A witness is elected if it alone has the newest entry that a majority has seen, or is the first
//! to ask. As a leader of the log it sends a candidate what that lacks, which is the log's own
//! business; it begins no reign, so nobody takes it for the master. A master gives leadership away
//! when it cannot do its work.

use std::time::Duration;

use gantry_engine::state::HolderRequests;
use gantry_model::ids::NodeUuid;
use gantry_store::Store;
use gantry_wire::ErrorChain;

/// How long a candidate may take to lead. An election takes a second at most.
const HAND_OVER: Duration = Duration::from_secs(10);

/// Whether this node is a witness, as far as it knows.
#[must_use]
pub fn is_witness(store: &Store) -> bool {
    store.snapshot().is_witness(&store.node())
}

/// Hands leadership to the first voter that may be the master, answers, and has nearly all of the
/// log. Where there is none yet, nothing happens: whoever calls tries again.
pub async fn hand_over(store: &Store) {
    let state = store.snapshot();
    let voters = store.members().voters;
    let may_lead = |node: &&NodeUuid| {
        **node != store.node() && state.may_lead(**node, &HolderRequests::default())
    };
    for heir in voters.iter().flatten().filter(may_lead) {
        match store.transfer_leadership(*heir, HAND_OVER).await {
            Ok(()) => {
                tracing::info!(node = %heir, "leadership was handed over");
                return;
            }
            Err(error) => {
                tracing::debug!(node = %heir, error = %ErrorChain(&error), "it cannot lead yet");
            }
        }
    }
}
