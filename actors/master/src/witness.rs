//! Transfers leadership away from a witness, or from a master that cannot do its work.
//!
//! A witness is elected if it alone has the newest committed entry, or if it asks for votes first.
//! As the Raft leader it replicates the missing entries to a candidate. It never starts a master
//! term, so no node treats it as the master (`docs/design/membership.md`).

use std::time::Duration;

use gantry_engine::state::MembershipRequests;
use gantry_model::ids::NodeUuid;
use gantry_store::Store;
use gantry_wire::ErrorChain;

/// Timeout for a leadership transfer. An election takes at most a second.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether this node is a witness according to its local state.
#[must_use]
pub fn is_witness(store: &Store) -> bool {
    store.snapshot().is_witness(&store.node())
}

/// Transfers leadership to the first voter that may be the master, responds, and has nearly the
/// whole log. Does nothing if there is none yet; the caller must retry.
pub async fn hand_over(store: &Store) {
    let state = store.snapshot();
    let voters = store.members().voters;
    let may_lead = |node: &&NodeUuid| {
        **node != store.node() && state.may_lead(**node, &MembershipRequests::default())
    };
    for successor in voters.iter().flatten().filter(may_lead) {
        match store.transfer_leadership(*successor, HANDOVER_TIMEOUT).await {
            Ok(()) => {
                tracing::info!(node = %successor, "leadership was handed over");
                return;
            }
            Err(error) => {
                let error = ErrorChain(&error);
                tracing::debug!(node = %successor, %error, "it cannot lead yet");
            }
        }
    }
}
