//! Tracks which replica of a mirrored disk is current.
//!
//! A disconnected replica cannot know which writes it misses, so the Raft log records which replica
//! is out of date. Nodes report what they see, and ask for permission before they use a replica
//! without its peer. At most one of the two replicas is ever recorded as stale, so the other one
//! can always be used.

use serde::{Deserialize, Serialize};

use crate::ids::{DiskUuid, InstanceUuid, NodeUuid, Revision};
use crate::units::Timestamp;

/// The state of a replica's data according to its own metadata, in DRBD's terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DataState {
    /// It has no storage, or its storage has failed.
    Diskless,
    /// It is the target of a copy that has not finished. Its data are unusable.
    Inconsistent,
    /// It is complete, and knows that it has missed writes.
    Outdated,
    /// It is complete, and knows of no write that it has missed.
    UpToDate,
}

/// A running replica, as its node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReplicaStatus {
    pub disk: DiskUuid,
    pub data: DataState,
    /// `None` while the two are not connected.
    pub peer_data: Option<DataState>,
    /// Whether it accepts writes.
    pub is_primary: bool,
    /// Whether it would suspend writes if it lost its peer.
    pub is_fenced: bool,
    /// Whether the node waits for permission to use it.
    pub is_request: bool,
}

impl ReplicaStatus {
    /// Whether each write reaches both replicas.
    #[must_use]
    pub fn is_in_sync(&self) -> bool {
        self.data == DataState::UpToDate && self.peer_data == Some(DataState::UpToDate)
    }
}

/// Why a replica must not be used without its peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum StaleReason {
    /// Its peer was written without it.
    Behind,
    /// Its storage failed while its peer kept working.
    Failed,
    /// It was the target of a copy that was not seen to finish.
    Incomplete,
    /// Its peer was activated while it was unreachable. It may have writes of its own.
    MaybeDiverged,
    /// It had newer data when an operator chose its peer.
    Diverged,
}

impl StaleReason {
    /// Whether deleting the replica may destroy the only copy of some writes.
    #[must_use]
    pub fn may_have_own_writes(self) -> bool {
        matches!(self, Self::MaybeDiverged | Self::Diverged)
    }

    /// Whether the replica itself can tell when it has recovered. It cannot tell that it is no
    /// longer behind, because it notices a failed link later than the writing peer does.
    fn is_visible_to_replica(self) -> bool {
        matches!(self, Self::Failed | Self::Incomplete)
    }
}

/// A replica that is not known to be current.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StaleReplica {
    pub node: NodeUuid,
    pub reason: StaleReason,
    /// When the log recorded that the replicas differ.
    pub since: Timestamp,
}

/// What the log knows about the two replicas of a disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReplicaSet {
    /// The instance that has the disk, or had it last.
    pub instance: InstanceUuid,
    /// The node that may keep writing if the link fails. It is the instance's primary node, except
    /// at the end of a migration.
    pub writer: NodeUuid,
    /// The other node.
    pub follower: NodeUuid,
    pub stale: Option<StaleReplica>,
    /// Copies on former nodes of the disk that may have writes of their own.
    pub old_copies: Vec<StaleReplica>,
    /// Whether the writer asks before it writes alone. Only then is a follower that is not recorded
    /// as stale certainly current.
    pub is_fenced: bool,
    /// The log entry that last changed this set. Observations from before that entry are obsolete.
    pub revision: Revision,
}

/// Why a report or a handover is rejected. It then changes nothing and grants no permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The replica set has changed since the node made its observation.
    Obsolete,
    /// The replica that would be used is stale.
    Stale(StaleReplica),
    /// Another node has the right to write.
    NotWriter,
}

impl ReplicaSet {
    /// The record of the replica on `node`, if it is stale.
    #[must_use]
    pub fn stale_replica_on(&self, node: NodeUuid) -> Option<StaleReplica> {
        self.stale.filter(|stale| stale.node == node)
    }

    /// The record of a current or former replica on `node`, if it may have writes of its own.
    #[must_use]
    pub fn own_writes_on(&self, node: NodeUuid) -> Option<StaleReplica> {
        let mut copies = self.stale.iter().chain(&self.old_copies).copied();
        copies.find(|copy| copy.node == node && copy.reason.may_have_own_writes())
    }

    /// The node with the other replica; `None` if `node` has no replica.
    #[must_use]
    pub fn peer_of(&self, node: NodeUuid) -> Option<NodeUuid> {
        if node == self.writer {
            Some(self.follower)
        } else {
            (node == self.follower).then_some(self.writer)
        }
    }

    /// Records the status that `node` observed at some time after the log entry `seen_after`.
    /// Success permits the node to use its replica as it is.
    ///
    /// # Errors
    /// A [`Rejection`] if the report is obsolete, the replica is stale or the node may not write.
    /// The set is then unchanged.
    pub fn observe(
        &mut self,
        node: NodeUuid,
        status: &ReplicaStatus,
        seen_after: Revision,
        now: Timestamp,
    ) -> Result<(), Rejection> {
        use DataState::{Diskless, Inconsistent, Outdated, UpToDate};

        if seen_after < self.revision {
            return Err(Rejection::Obsolete);
        }
        let peer = self.peer_of(node).ok_or(Rejection::NotWriter)?;
        let is_writing = status.is_primary && node == self.writer;
        if status.is_primary && !is_writing && status.peer_data.is_none() {
            return Err(Rejection::NotWriter);
        }
        // The replica that the guest writes to is current, even if the end of its resync was never
        // reported.
        let own_record = self.stale_replica_on(node).filter(|_| !is_writing);
        let is_credible = own_record.is_none_or(|own| own.reason.is_visible_to_replica());

        match (status.data, status.peer_data) {
            (UpToDate, Some(UpToDate)) if is_credible => self.stale = None,
            (UpToDate, Some(Inconsistent)) if own_record.is_none() => {
                self.mark_stale(peer, StaleReason::Incomplete, now);
            }
            (Inconsistent, Some(UpToDate)) if is_credible => {
                self.mark_stale(node, StaleReason::Incomplete, now);
            }
            (Diskless, Some(UpToDate)) => match self.stale {
                // A replica whose peer is diskless cannot learn which writes it has missed.
                Some(stale) if stale.node == peer && !is_writing => {
                    return Err(Rejection::Stale(stale));
                }
                Some(stale) if stale.node == node => {}
                _ => self.mark_stale(node, StaleReason::Failed, now),
            },
            (UpToDate, peer_data @ (None | Some(Diskless | Outdated))) => {
                if let Some(own) = own_record {
                    return Err(Rejection::Stale(own));
                }
                self.observe_alone(peer, peer_data, status, now);
            }
            _ => {}
        }
        if node == self.writer {
            self.is_fenced = status.is_fenced;
        }
        Ok(())
    }

    /// Handles a report from a current replica whose writes would not reach `peer`.
    fn observe_alone(
        &mut self,
        peer: NodeUuid,
        peer_data: Option<DataState>,
        status: &ReplicaStatus,
        now: Timestamp,
    ) {
        let known = self.stale_replica_on(peer).map(|stale| stale.reason);
        let reason = match (known, peer_data) {
            (Some(reason), _) if !reason.is_visible_to_replica() => return,
            (_, Some(DataState::Diskless)) => StaleReason::Failed,
            _ if !status.is_primary && !status.is_request => return,
            (None, None) if !status.is_primary => StaleReason::MaybeDiverged,
            _ => StaleReason::Behind,
        };
        self.mark_stale(peer, reason, now);
    }

    /// Gives `node` the right to write.
    ///
    /// # Errors
    /// [`Rejection::NotWriter`] if `node` has no replica, and [`Rejection::Stale`] if its replica
    /// is stale and the handover is `InSync` or `WithoutPeer`. The set is then unchanged.
    pub fn hand_over(
        &mut self,
        node: NodeUuid,
        handover: Handover,
        now: Timestamp,
    ) -> Result<(), Rejection> {
        let peer = self.peer_of(node).ok_or(Rejection::NotWriter)?;
        match (handover, self.stale_replica_on(node)) {
            (Handover::Forced, Some(own)) => {
                self.mark_stale(peer, StaleReason::Diverged, own.since);
            }
            (Handover::InSync | Handover::WithoutPeer, Some(own)) => {
                return Err(Rejection::Stale(own));
            }
            (Handover::WithoutPeer, None) if self.stale.is_none() && self.is_fenced => {
                self.mark_stale(peer, StaleReason::Behind, now);
            }
            (Handover::WithoutPeer | Handover::Forced, None) if self.stale.is_none() => {
                self.mark_stale(peer, StaleReason::MaybeDiverged, now);
            }
            _ => {}
        }
        self.writer = node;
        self.follower = peer;
        Ok(())
    }

    /// Keeps the replica on `node` and abandons any writes that only its peer has.
    pub fn resolve(&mut self, node: NodeUuid, now: Timestamp) {
        if let Some(peer) = self.peer_of(node) {
            self.mark_stale(peer, StaleReason::Behind, now);
        }
    }

    /// Updates the set after the instance's nodes have changed.
    pub fn move_to(&mut self, primary: NodeUuid, secondary: NodeUuid, now: Timestamp) {
        let has_left = |copy: &StaleReplica| copy.node != primary && copy.node != secondary;
        let left = self.stale.take_if(|stale| has_left(stale));
        self.old_copies.extend(left.filter(|copy| copy.reason.may_have_own_writes()));
        self.old_copies.retain(has_left);
        if self.peer_of(secondary).is_none() {
            self.mark_stale(secondary, StaleReason::Incomplete, now);
        }
        self.writer = primary;
        self.follower = secondary;
    }

    fn mark_stale(&mut self, node: NodeUuid, reason: StaleReason, now: Timestamp) {
        let since = self.stale_replica_on(node).map_or(now, |known| known.since);
        self.stale = Some(StaleReplica { node, reason, since });
    }
}

/// How the right to write passes to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Handover {
    /// The old writer has stopped, and has confirmed that the replicas are connected.
    InSync,
    /// The old writer is unreachable.
    WithoutPeer,
    /// Like `WithoutPeer`, but an operator accepts losing the writes that the new writer lacks.
    Forced,
    /// The guest turns out to run on this node, for example after a failed migration.
    Found,
}

/// A change of a [`ReplicaSet`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ReplicaUpdate {
    /// See [`ReplicaSet::observe`].
    Observe { node: NodeUuid, status: ReplicaStatus, seen_after: Revision },
    /// See [`ReplicaSet::hand_over`].
    HandOver { node: NodeUuid, handover: Handover },
    /// See [`ReplicaSet::resolve`].
    Resolve { keep: NodeUuid },
    /// Takes over the record of a cluster that is merged into this one.
    Import(ReplicaSet),
}
