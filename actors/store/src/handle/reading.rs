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
use crate::config::{ELECTION_TIMEOUT_MAX, PROPOSE_RETRY_DELAY};
use crate::disk::DiskError;
use crate::error::StoreError;
use crate::history::{ArchiveLookup, ArchivedJobs, HistoryPage};
use crate::leadership::Leadership;
use crate::offline::SavedState;
use crate::raft::runtime::NodeInstant;

/// An immutable view of the state at one revision. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Snapshot {
    state: Arc<ClusterState>,
    divergence: Option<Arc<str>>,
}

impl Snapshot {
    /// Returns the reason if this node was known to have diverged when the snapshot was taken. Such
    /// a state must not be used for answers or decisions.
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
    /// Returns this node's applied state, which may lag behind the leader's. Check
    /// [`Snapshot::divergence`] before trusting it.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        let state = self.inner.published.state.borrow().clone();
        Snapshot { state, divergence: self.inner.log.divergence().cloned() }
    }

    /// Captures the applied state for a backup. This is cheap, but encoding the result is not.
    #[must_use]
    pub fn export(&self) -> SavedState {
        let state = ClusterState::clone(&self.snapshot());
        SavedState::from_running(
            state,
            self.inner.log.latest_at(),
            self.raft_term(),
            self.members(),
        )
    }

    fn trusted_snapshot(&self) -> Result<Snapshot, StoreError> {
        let snapshot = self.snapshot();
        if snapshot.divergence.is_some() { Err(self.inner.stopped_error()) } else { Ok(snapshot) }
    }

    /// Subscribes to the revision of [`Store::snapshot`].
    #[must_use]
    pub fn revision_watch(&self) -> watch::Receiver<Revision> {
        self.inner.published.revision.subscribe()
    }

    /// Waits until the state is at `revision` or later.
    ///
    /// # Errors
    /// `Behind` if the revision is not reached in time, `Diverged` if this node has diverged.
    pub async fn wait_for(
        &self,
        revision: Revision,
        timeout: Duration,
    ) -> Result<Snapshot, StoreError> {
        let mut revisions = self.revision_watch();
        let reached = revisions.wait_for(|current| *current >= revision);
        match tokio::time::timeout(timeout, reached).await {
            Ok(Ok(_)) => self.trusted_snapshot(),
            Ok(Err(_)) => Err(self.inner.stopped_error()),
            Err(_) => {
                let reached = self.trusted_snapshot()?.revision;
                Err(StoreError::Behind { wanted: revision, reached })
            }
        }
    }

    /// Looks up an archived job. Only entries applied on this node count, so call it on the leader.
    ///
    /// # Errors
    /// [`StoreError::History`] if the history files are unreadable or corrupt.
    pub async fn find_archived_job(&self, job: JobId) -> Result<ArchiveLookup, StoreError> {
        let history = self.inner.history.clone();
        self.read_history(move || history.find(job)).await
    }

    /// Returns up to `max` of the newest archived jobs. Slow, because it reads the history files.
    ///
    /// # Errors
    /// [`StoreError::History`] if the history files are unreadable or corrupt.
    pub async fn read_archived_jobs(&self, max: usize) -> Result<ArchivedJobs, StoreError> {
        let history = self.inner.history.clone();
        self.read_history(move || history.read_newest_jobs(max)).await
    }

    /// Returns a page with the newest history records in `positions`.
    ///
    /// # Errors
    /// [`StoreError::History`] if the history files are unreadable or corrupt.
    pub async fn read_history_page(
        &self,
        positions: std::ops::Range<u64>,
    ) -> Result<HistoryPage, StoreError> {
        let history = self.inner.history.clone();
        self.read_history(move || history.read_page_before(positions.start, positions.end)).await
    }

    async fn read_history<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T, DiskError> + Send + 'static,
    ) -> Result<T, StoreError> {
        match self.inner.context.run_blocking(read).await {
            Ok(result) => result.map_err(StoreError::History),
            Err(_) => Err(self.inner.stopped_error()),
        }
    }

    /// Whether this node holds a valid leader lease. Does no I/O and never waits.
    ///
    /// The lease is valid if a quorum has acknowledged a message sent within the lease period,
    /// because these members elect no other leader until it expires. The applied state then has
    /// every acknowledged write. A partitioned leader still considers itself the leader, but must
    /// not answer queries from its state.
    #[must_use]
    pub fn holds_lease(&self) -> bool {
        if *self.inner.leadership.borrow() != Leadership::Leader {
            return false;
        }
        if !fault_injection::is_enabled(Guard::Lease) {
            return true;
        }
        // This runs for every external message, so borrow the membership instead of cloning it.
        let is_alone = |voters: &BTreeSet<NodeUuid>| voters.iter().eq([&self.inner.node]);
        let server = self.inner.raft.server_metrics();
        let voters_alone = {
            let members = &server.borrow_watched().membership_config;
            members.membership().get_joint_config().iter().all(is_alone)
        };
        if voters_alone {
            return true;
        }
        // The target of a leadership transfer may already be the leader, regardless of the lease.
        if self.inner.transfer_raft_term.load(Ordering::Acquire) == self.raft_term() {
            return false;
        }
        let acked = self.inner.raft.data_metrics().borrow_watched().last_quorum_acked;
        acked.is_some_and(|acked| NodeInstant::now() < acked.into_inner() + ELECTION_TIMEOUT_MAX)
    }

    /// A linearizable read: the state includes every write acknowledged before this call. Only the
    /// leader can serve it, and it first confirms its leadership with a quorum.
    ///
    /// # Errors
    /// `NotLeader`; `NoQuorum` or `Timeout` if no quorum confirms the leader in time.
    pub async fn read_index(&self, timeout: Duration) -> Result<Snapshot, StoreError> {
        let deadline = Instant::now() + timeout;
        loop {
            let barrier = self.inner.raft.ensure_linearizable(ReadPolicy::ReadIndex);
            let barrier = self.inner.context.clone().enter(barrier);
            let Ok(answer) = tokio::time::timeout_at(deadline, barrier).await else {
                return Err(StoreError::Timeout { what: "the read barrier", deadline: timeout });
            };
            match answer {
                Ok(_) => return self.trusted_snapshot(),
                Err(RaftError::Fatal(_)) => return Err(self.inner.stopped_error()),
                Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                    return Err(StoreError::NoQuorum);
                }
                Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                    let other = to.leader_id.filter(|leader| *leader != self.inner.node);
                    if other.is_some() || !self.is_initialised() || Instant::now() >= deadline {
                        return Err(Inner::not_leader(other));
                    }
                    tokio::time::sleep(PROPOSE_RETRY_DELAY).await;
                }
            }
        }
    }
}
