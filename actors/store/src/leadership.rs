//! This node's Raft role, and the reasons why a store stops.

use std::sync::Arc;

use gantry_model::ids::NodeUuid;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;

use crate::raft::context::NodeContext;
use crate::raft::types::Raft;

/// This node's Raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leadership {
    /// The node may act as the master once its takeover entry is applied.
    Leader,
    /// The node is a follower or a learner.
    Follower { leader: Option<NodeUuid> },
    /// The node is campaigning for leadership.
    Candidate,
    /// The store was shut down or has failed (see [`crate::Store::failure`]).
    Stopped,
}

/// Why a store has stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreStopReason {
    /// The disk failed with this error.
    Disk(String),
    /// The cluster was recovered without this node, so its log is obsolete.
    Outdated,
    /// The store stopped deliberately: it was shut down, its state or log conflicts with that of
    /// the other members, or it does not support the state level. A restart does not help.
    Deliberate,
    /// Raft stopped unexpectedly, which indicates a bug.
    Bug,
}

/// Spawns a task that publishes this node's Raft role until Raft stops.
pub(crate) fn watch_raft(
    raft: &Raft,
    context: &Arc<NodeContext>,
) -> Arc<watch::Sender<Leadership>> {
    let mut metrics = raft.server_metrics();
    let initial = {
        let current = metrics.borrow_and_update();
        to_leadership(current.state, current.current_leader)
    };
    let published = Arc::new(watch::Sender::new(initial));
    let publish = published.clone();
    context.spawn_essential("role", raft, async move {
        let publish = StopsOnPanic(publish);
        while metrics.changed().await.is_ok() {
            let role = {
                let current = metrics.borrow_and_update();
                to_leadership(current.state, current.current_leader)
            };
            publish.0.send_if_modified(|old| std::mem::replace(old, role) != role);
        }
        publish.0.send_replace(Leadership::Stopped);
    });
    published
}

/// Keeps a role from staying published after a panic.
struct StopsOnPanic(Arc<watch::Sender<Leadership>>);

impl Drop for StopsOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.send_replace(Leadership::Stopped);
        }
    }
}

fn to_leadership(state: ServerState, leader: Option<NodeUuid>) -> Leadership {
    match state {
        ServerState::Leader => Leadership::Leader,
        ServerState::Candidate => Leadership::Candidate,
        ServerState::Follower | ServerState::Learner => Leadership::Follower { leader },
        ServerState::Shutdown => Leadership::Stopped,
    }
}
