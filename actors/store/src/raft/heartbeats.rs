//! Disables openraft's heartbeat timer while this node is the only member.
//!
//! The timer would wake an idle machine ten times a second, with nobody to send a heartbeat to.

use std::sync::Arc;

use gantry_model::ids::NodeUuid;
use openraft::async_runtime::WatchReceiver;

use crate::raft::context::NodeContext;
use crate::raft::types::Raft;

/// Spawns a task that switches heartbeats on and off as the membership changes, until Raft stops.
pub(crate) fn disable_while_alone(raft: &Raft, this: NodeUuid, context: &Arc<NodeContext>) {
    let raft = raft.clone();
    let mut metrics = raft.server_metrics();
    context.spawn_essential("heartbeats", &raft.clone(), async move {
        loop {
            let is_alone = {
                let current = metrics.borrow_and_update();
                let effective = &current.membership_config;
                let members = effective.membership().nodes().map(|(node, _)| *node);
                *effective == current.committed_membership_config && members.eq([this])
            };
            raft.runtime_config().heartbeat(!is_alone);
            if metrics.changed().await.is_err() {
                return;
            }
        }
    });
}
