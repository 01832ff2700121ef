//! Membership changes and leadership transfer.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gantry_model::ids::NodeUuid;
use openraft::async_runtime::{Instant as _, WatchReceiver};
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, EmptyNode};
use tokio::time::Instant;

use super::{Inner, Store};
use crate::config::{ELECTION_TIMEOUT_MAX, HEARTBEAT_INTERVAL};
use crate::error::StoreError;
use crate::formats::MembershipRepr;
use crate::leadership::Leadership;
use crate::raft::convert;
use crate::raft::types::Config;

/// A member is eligible as leader only if it has responded within this time. Members answer every
/// [`HEARTBEAT_INTERVAL`], so a member that misses several heartbeats is down or partitioned. A
/// lower value would reject a member whose disk was briefly slow.
const TRANSFER_SILENCE_TIMEOUT: Duration = ELECTION_TIMEOUT_MAX;

/// Interval at which the target of a leadership transfer is asked until it answers. A lower value
/// costs messages; a higher one delays the transfer.
const RESPONSE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long a new learner may be unresponsive while it catches up. No other membership change can
/// run meanwhile. A lower value resends the log to a node that was only busy; a higher one delays
/// voter replacement and node removal if the learner has died.
const LEARNER_SILENCE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of entries by which a member may lag and still be eligible as leader. Writes are
/// blocked until it has caught up, which takes tens of milliseconds for a thousand entries.
const LAG_MAX: u64 = 1_000;

impl Store {
    /// The Raft members, as far as this node knows.
    #[must_use]
    pub fn members(&self) -> MembershipRepr {
        let metrics = self.inner.raft.server_metrics();
        let members = metrics.borrow_watched().membership_config.clone();
        convert::membership_repr(members.membership())
    }

    /// The last committed membership. While it differs from [`Store::members`], a change is in
    /// progress and could be lost if this leader died.
    #[must_use]
    pub fn committed_members(&self) -> MembershipRepr {
        let metrics = self.inner.raft.server_metrics();
        let members = metrics.borrow_watched().committed_membership_config.clone();
        convert::membership_repr(members.membership())
    }

    /// This node's current Raft term.
    #[must_use]
    pub fn raft_term(&self) -> u64 {
        self.inner.raft.server_metrics().borrow_watched().vote.leader_id.term
    }

    /// Adds `node` as a learner and waits until it has caught up.
    ///
    /// # Errors
    /// `NotLeader`; `MemberLevel` if the node does not support the current state level;
    /// `NotEligible` or `Timeout` if it stops answering or does not catch up in time. The node may
    /// have been added despite the error.
    pub async fn add_learner(&self, node: NodeUuid, timeout: Duration) -> Result<(), StoreError> {
        let deadline = Instant::now() + timeout;
        self.check_new_member(node).await?;
        let timeout = deadline.saturating_duration_since(Instant::now());
        let adding = self.inner.raft.add_learner(node, EmptyNode {}, true);
        let catching_up = async {
            self.await_membership_change(async { adding.await.map(drop) }, "catching up", timeout)
                .await?;
            self.wait_for_complete_log(node, deadline).await
        };
        tokio::select! {
            biased;
            done = catching_up => done,
            () = self.wait_until_unresponsive(node) => {
                Err(StoreError::NotEligible { node, reason: "it does not answer" })
            }
        }
    }

    async fn wait_until_unresponsive(&self, node: NodeUuid) {
        let start = Instant::now();
        let silence = || {
            self.time_since_response(node).map_or(start.elapsed(), |ago| ago.min(start.elapsed()))
        };
        while silence() < LEARNER_SILENCE_TIMEOUT {
            tokio::time::sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    /// Replaces the set of voters. New voters must already be learners. Former voters become
    /// learners.
    ///
    /// # Errors
    /// `NotLeader`; `NotEligible` or `Membership` if a new voter is not a caught-up learner;
    /// `Timeout` if no quorum answers in time, in which case the change may still take effect.
    pub async fn change_voters(
        &self,
        voters: BTreeSet<NodeUuid>,
        timeout: Duration,
    ) -> Result<(), StoreError> {
        let old_voters: BTreeSet<NodeUuid> = self.members().voters.into_iter().flatten().collect();
        for node in voters.difference(&old_voters) {
            self.check_complete_log(*node).await?;
        }
        let changing = self.inner.raft.change_membership(voters, true);
        self.await_membership_change(
            async { changing.await.map(drop) },
            "the change of voters",
            timeout,
        )
        .await
    }

    /// Removes a learner from the membership.
    ///
    /// # Errors
    /// `NotLeader`; `Membership` if the node is a voter; `Timeout` if no quorum answers in time, in
    /// which case the change may still take effect.
    pub async fn remove_learner(
        &self,
        node: NodeUuid,
        timeout: Duration,
    ) -> Result<(), StoreError> {
        let removed = ChangeMembers::RemoveNodes(BTreeSet::from([node]));
        let changing = self.inner.raft.change_membership(removed, true);
        self.await_membership_change(
            async { changing.await.map(drop) },
            "the removal of a Raft member",
            timeout,
        )
        .await
    }

    /// Checks that `node` could take over as leader immediately. A transfer cannot be undone, and
    /// writes are blocked until there is a leader again.
    ///
    /// # Errors
    /// `NotEligible` if the node is not a voter, has not answered recently, or lags too far behind.
    pub fn check_can_lead(&self, node: NodeUuid) -> Result<(), StoreError> {
        let refuse = |reason| Err(StoreError::NotEligible { node, reason });
        if !self.members().voters.iter().all(|voters| voters.contains(&node)) {
            return refuse("it does not vote");
        }
        if self.time_since_response(node).is_none_or(|ago| ago > TRANSFER_SILENCE_TIMEOUT) {
            return refuse("it does not answer");
        }
        match self.replication_lag(node) {
            Some(lag) if lag <= LAG_MAX => Ok(()),
            Some(_) | None => refuse("it is far behind"),
        }
    }

    /// Time since `node` last answered this leader. `None` if it never has, or if this node is not
    /// the leader.
    #[must_use]
    pub fn time_since_response(&self, node: NodeUuid) -> Option<Duration> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let heard = metrics.heartbeat.as_ref()?.get(&node).copied().flatten()?;
        Some(heard.elapsed())
    }

    /// Waits for `node` to answer a message sent after this call. An earlier answer proves nothing,
    /// because the node may have died since.
    async fn wait_for_response(&self, node: NodeUuid) -> Result<(), StoreError> {
        let start = Instant::now();
        while self.time_since_response(node).is_none_or(|ago| ago >= start.elapsed()) {
            if start.elapsed() > TRANSFER_SILENCE_TIMEOUT {
                return Err(StoreError::NotEligible { node, reason: "it does not answer" });
            }
            // A handover should not wait for the periodic heartbeat.
            let trigger = self.inner.raft.trigger();
            let heartbeat = self.inner.context.clone().enter(trigger.heartbeat());
            heartbeat.await.map_err(|_fatal| self.inner.stopped_error())?;
            tokio::time::sleep(RESPONSE_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Number of this leader's entries that `node` has not acknowledged.
    fn replication_lag(&self, node: NodeUuid) -> Option<u64> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref()?.get(&node)?.as_ref().map_or(0, |id| id.index);
        Some(metrics.last_log_index.unwrap_or_default().saturating_sub(matched))
    }

    /// Transfers leadership to another voter and waits until it is the leader.
    ///
    /// # Errors
    /// `NotLeader`; `NotEligible` if `to` is not eligible; `Timeout` if it does not take over in
    /// time.
    pub async fn transfer_leadership(
        &self,
        to: NodeUuid,
        timeout: Duration,
    ) -> Result<(), StoreError> {
        let mut leadership = self.leadership();
        match *leadership.borrow() {
            Leadership::Leader if to == self.inner.node => return Ok(()),
            Leadership::Leader => {}
            Leadership::Follower { leader } => return Err(Inner::not_leader(leader)),
            Leadership::Candidate => return Err(Inner::not_leader(None)),
            Leadership::Stopped => return Err(self.inner.stopped_error()),
        }
        self.wait_for_response(to).await?;
        self.check_can_lead(to)?;
        let inner = &self.inner;
        // From here on the other members no longer wait for this leader's lease to expire.
        inner.transfer_raft_term.store(self.raft_term(), Ordering::Release);
        let trigger = inner.raft.trigger();
        let transfer = inner.context.clone().enter(trigger.transfer_leader(to));
        transfer.await.map_err(|_fatal| inner.stopped_error())?;
        let taken_over =
            leadership.wait_for(|role| *role == Leadership::Follower { leader: Some(to) });
        match tokio::time::timeout(timeout, taken_over).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(inner.stopped_error()),
            Err(_) => {
                Err(StoreError::Timeout { what: "the transfer of leadership", deadline: timeout })
            }
        }
    }

    async fn await_membership_change(
        &self,
        change: impl Future<Output = Result<(), RaftError<Config, ClientWriteError<Config>>>>,
        what: &'static str,
        timeout: Duration,
    ) -> Result<(), StoreError> {
        let changing = self.inner.context.clone().enter(change);
        let Ok(changed) = tokio::time::timeout(timeout, changing).await else {
            return Err(StoreError::Timeout { what, deadline: timeout });
        };
        changed.map_err(|error| match error {
            RaftError::Fatal(_) => self.inner.stopped_error(),
            RaftError::APIError(
                ClientWriteError::ForwardToLeader(to) | ClientWriteError::LogEntryDiscarded(to),
            ) => Inner::not_leader(to.leader_id),
            RaftError::APIError(error) => StoreError::Membership { reason: error.to_string() },
        })
    }
}
