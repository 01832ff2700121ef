//! Disables openraft's tick timer when it is not needed.
//!
//! The timer would wake an idle machine fifty times a second. Ticks only drive heartbeats and
//! elections. A leader sends heartbeats from its own timer in this module, and a follower needs
//! ticks only once its leader has been silent for the minimum election timeout.

use std::sync::Arc;

use gantry_model::ids::NodeUuid;
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, ServerState};

use crate::config::RaftTiming;
use crate::raft::context::NodeContext;
use crate::raft::types::Raft;

/// Spawns a task that switches the tick timer on and off until Raft stops.
pub(crate) fn tick_when_needed(
    raft: &Raft,
    this: NodeUuid,
    timing: RaftTiming,
    context: &Arc<NodeContext>,
) {
    let (raft, mut metrics) = (raft.clone(), raft.server_metrics());
    context.spawn(async move {
        loop {
            let (leads, is_alone) = {
                let now = metrics.borrow_and_update();
                let wanted = &now.membership_config;
                let agreed = &now.committed_membership_config;
                let holders = wanted.membership().nodes().map(|(node, _)| *node);
                (now.state == ServerState::Leader, wanted == agreed && holders.eq([this]))
            };
            let (ticks, rest) = if leads {
                let Ok(()) = raft.trigger().heartbeat().await else { return };
                (false, timing.heartbeat)
            } else {
                let heard = raft.with_raft_state(|state| state.vote_last_modified());
                let Ok(heard) = heard.await else { return };
                let left = heard.map(|at| timing.election_min.saturating_sub(at.elapsed()));
                let left = left.filter(|left| !left.is_zero() && !is_alone);
                (left.is_none(), left.unwrap_or(timing.heartbeat))
            };
            raft.runtime_config().tick(ticks);
            tokio::select! {
                biased;
                changed = metrics.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(rest), if !(leads && is_alone) => {}
            }
        }
    });
}
