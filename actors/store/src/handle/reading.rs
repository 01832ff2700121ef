//! Reading the applied state.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gantry_engine::state::ClusterState;
use gantry_model::fault_injection;
use gantry_model::fault_injection::Guard;
use gantry_model::ids::{JobId, NodeUuid, Revision};
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::type_config::async_runtime::Instant as _;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Inner, Store};
use crate::config::{ELECTION_MAX, PROPOSE_RETRY};
use crate::disk::DiskError;
use crate::error::StoreError;
use crate::history::{Archived, ArchivedJobs, Earlier};
use crate::leadership::Leadership;
use crate::offline::KeptLog;
use crate::raft::runtime::NodeInstant;

/// The state as of one revision. Never changes; a clone is free.
#[derive(Clone, Debug)]
pub struct Snapshot {
    state: Arc<ClusterState>,
    divergence: Option<Arc<str>>,
}

impl Snapshot {
    /// Why this state must not be believed: it was found to differ from that of the other holders
    /// before it was read. Nobody may be answered from it, and nothing decided.
    #[must_use]
    pub fn divergence(&self) -> Option<&str> {
        self.divergence.as_deref()
    }
}

impl Deref for Snapshot {
    type Target = ClusterState;

    fn deref(&self) -> &ClusterState {
        &self.state
    }
}

impl Store {
    /// The state that is applied here now. It may lag behind the leader's; whether it is to be
    /// believed at all, [`Snapshot::divergence`] says.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        let state = self.inner.published.state.borrow().clone();
        Snapshot { state, divergence: self.inner.log.divergence().cloned() }
    }

    /// All that is applied here now, to be kept elsewhere. Cheap; encoding it is not.
    #[must_use]
    pub fn kept(&self) -> KeptLog {
        let state = ClusterState::clone(&self.snapshot());
        KeptLog::of_running(state, self.inner.log.latest_at(), self.term(), self.members())
    }

    fn believed(&self) -> Result<Snapshot, StoreError> {
        let snapshot = self.snapshot();
        if snapshot.divergence.is_some() { Err(self.inner.stopped()) } else { Ok(snapshot) }
    }

    /// The revision of [`Store::snapshot`], as it changes.
    #[must_use]
    pub fn revision_watch(&self) -> watch::Receiver<Revision> {
        self.inner.published.revision.subscribe()
    }

    /// Waits until the state is at `revision` or later.
    ///
    /// # Errors
    /// When it is not in time, or the state here is not that of the other holders.
    pub async fn wait_for(
        &self,
        revision: Revision,
        deadline: Duration,
    ) -> Result<Snapshot, StoreError> {
        let mut seen = self.revision_watch();
        let reached = seen.wait_for(|at| *at >= revision);
        match tokio::time::timeout(deadline, reached).await {
            Ok(Ok(_)) => self.believed(),
            Ok(Err(_)) => Err(self.inner.stopped()),
            Err(_) => {
                let reached = self.believed()?.revision;
                Err(StoreError::Behind { wanted: revision, reached })
            }
        }
    }

    /// A job that has left the state. Only what this node has applied counts: ask the leader.
    ///
    /// # Errors
    /// When the files of the history cannot be read, or are corrupt.
    pub async fn archived_job(&self, job: JobId) -> Result<Archived, StoreError> {
        let history = self.inner.history.clone();
        self.read_history(move || history.find(job)).await
    }

    /// The newest jobs that have left the state, at most `max`. Reads their files: slow.
    ///
    /// # Errors
    /// When the files of the history cannot be read, or are corrupt.
    pub async fn archived_jobs(&self, max: usize) -> Result<ArchivedJobs, StoreError> {
        let history = self.inner.history.clone();
        self.read_history(move || history.newest_jobs(max)).await
    }

    /// The last few records of the history among these positions.
    ///
    /// # Errors
    /// When the files of the history cannot be read, or are corrupt.
    pub async fn history(&self, positions: std::ops::Range<u64>) -> Result<Earlier, StoreError> {
        let history = self.inner.history.clone();
        self.read_history(move || history.earlier(positions.start, positions.end)).await
    }

    async fn read_history<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T, DiskError> + Send + 'static,
    ) -> Result<T, StoreError> {
        match self.inner.context.blocking(read).await {
            Ok(found) => found.map_err(StoreError::History),
            Err(_) => Err(self.inner.stopped()),
        }
    }

    /// Whether this node leads for certain: a majority has answered something that was sent within
    /// the leader's lease, and elects nobody else before that is over. What this node has applied
    /// is then all that was ever acknowledged. A leader that is cut off goes on leading in its own
    /// eyes; it must not answer questions from its state. Asks nobody, and waits for nothing.
    #[must_use]
    pub fn holds_lease(&self) -> bool {
        if *self.inner.leadership.borrow() != Leadership::Leader {
            return false;
        }
        if !fault_injection::holds(Guard::Lease) {
            return true;
        }
        // Asked for every message from outside: looked at where it is, not copied.
        let is_alone = |voters: &BTreeSet<NodeUuid>| voters.iter().eq([&self.inner.node]);
        let server = self.inner.raft.server_metrics();
        let voters_alone = {
            let members = &server.borrow_watched().membership_config;
            members.membership().get_joint_config().iter().all(is_alone)
        };
        if voters_alone {
            return true;
        }
        // Whoever was told to lead may do so already, lease or not.
        if self.inner.handed_over.load(Ordering::Acquire) == self.term() {
            return false;
        }
        let acked = self.inner.raft.data_metrics().borrow_watched().last_quorum_acked;
        acked.is_some_and(|acked| NodeInstant::now() < acked.into_inner() + ELECTION_MAX)
    }

    /// A linearizable read: the state with everything that was acknowledged, by whomever, before
    /// this was called. Only the leader can answer; it asks a quorum whether it still leads.
    ///
    /// # Errors
    /// When this node does not lead, or no quorum confirms it in time.
    pub async fn read_index(&self, deadline: Duration) -> Result<Snapshot, StoreError> {
        let until = Instant::now() + deadline;
        loop {
            let asking = self.inner.raft.ensure_linearizable(ReadPolicy::ReadIndex);
            let asking = self.inner.context.clone().enter(asking);
            let Ok(answer) = tokio::time::timeout_at(until, asking).await else {
                return Err(StoreError::Timeout { what: "the read barrier", deadline });
            };
            match answer {
                Ok(_) => return self.believed(),
                Err(RaftError::Fatal(_)) => return Err(self.inner.stopped()),
                Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                    return Err(StoreError::NoQuorum);
                }
                Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                    let other = to.leader_id.filter(|leader| *leader != self.inner.node);
                    if other.is_some() || !self.is_initialised() || Instant::now() >= until {
                        return Err(Inner::elsewhere(other));
                    }
                    tokio::time::sleep(PROPOSE_RETRY).await;
                }
            }
        }
    }
}
