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
    let raft = raft.clone();
    let mut metrics = raft.server_metrics();
    context.spawn(async move {
        loop {
            let (is_leader, is_alone) = {
                let current = metrics.borrow_and_update();
                let effective = &current.membership_config;
                let committed = &current.committed_membership_config;
                let members = effective.membership().nodes().map(|(node, _)| *node);
                (current.state == ServerState::Leader, effective == committed && members.eq([this]))
            };
            let (needs_ticks, delay) = if is_leader {
                let Ok(()) = raft.trigger().heartbeat().await else { return };
                (false, timing.heartbeat)
            } else {
                let last_heard = raft.with_raft_state(|state| state.vote_last_modified());
                let Ok(last_heard) = last_heard.await else { return };
                let remaining =
                    last_heard.map(|at| timing.election_min.saturating_sub(at.elapsed()));
                let remaining = remaining.filter(|remaining| !remaining.is_zero() && !is_alone);
                (remaining.is_none(), remaining.unwrap_or(timing.heartbeat))
            };
            raft.runtime_config().tick(needs_ticks);
            tokio::select! {
                biased;
                changed = metrics.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(delay), if !(is_leader && is_alone) => {}
            }
        }
    });
}
