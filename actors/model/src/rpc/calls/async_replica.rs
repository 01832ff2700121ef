//! The node call that updates and opens [asynchronous replicas](crate::config::async_replica).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::config::async_replica::RecoveryPoint;
use crate::config::backups::BackupId;
use crate::config::change_tracking::WriteMark;
use crate::config::{BulkAddress, Volume};
use crate::ids::{DiskUuid, InstanceUuid, NodeUuid};
use crate::params::HypervisorKind;
use crate::units::Timestamp;

/// Runs one stage of the work on an instance's replica. Idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceReplica {
    pub instance: InstanceUuid,
    /// The volumes of the called node: the instance's disks for `Send`, and otherwise the copies.
    pub disks: Vec<Volume>,
    pub stage: ReplicaStage,
}

/// The stages of an [`InstanceReplica`]. All but `Send` run on the replica's node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ReplicaStage {
    /// Lets the node `from` send the round `at`. Changes to the volumes of the `held` point go to a
    /// redo log, and others to their volumes. Answers [`ReplicaAnswer::Intact`].
    Receive { from: NodeUuid, at: Timestamp, held: Option<RecoveryPoint> },
    /// Captures the disks at one moment, and sends the blocks in which their copies differ. Answers
    /// [`ReplicaAnswer::Sent`].
    Send(Box<ReplicaRound>),
    /// Ends all access, and replays the logs until the volumes hold this point. Fails if they
    /// cannot. Without a point, it only deletes the logs.
    Recover(Option<RecoveryPoint>),
    /// Lets the node `from` mirror a guest's writes to the volumes. They are first saved in an undo
    /// log, so that `Recover` can return to the point of this time.
    Mirror { from: NodeUuid, held: Timestamp },
    /// Ends `Mirror`, and makes its writes durable. Fails if one of them was lost.
    Flush,
}

/// What the primary node needs for a round.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReplicaRound {
    pub to: NodeUuid,
    pub address: BulkAddress,
    /// The hypervisor of the running guest; `None` if there is no guest.
    pub guest: Option<HypervisorKind>,
    /// The checkpoint to create.
    pub checkpoint: BackupId,
    /// The checkpoint of the replica's present point.
    pub base: Option<BackupId>,
    /// The copy of each disk, in the same order.
    pub copies: Vec<DiskCopyTarget>,
    /// The series of the cluster's repositories, whose checkpoints stay.
    pub other_series: Vec<u32>,
    /// As for a [backup](super::NewBackup::write_marks).
    pub write_marks: BTreeMap<DiskUuid, WriteMark>,
}

/// The copy that a round sends one disk to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskCopyTarget {
    pub uuid: DiskUuid,
    /// Its size. If the disk is smaller, the rest is zeroed.
    pub bytes: u64,
    /// Whether it can only differ in the blocks that have changed since the base.
    pub is_incremental: bool,
}

/// What a stage of an [`InstanceReplica`] has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ReplicaAnswer {
    /// Whether the volumes hold the point that the log has recorded.
    Intact(bool),
    Sent {
        /// The length of the redo log.
        redo_bytes: u64,
        /// Whether all blocks of all disks were compared.
        is_full: bool,
    },
}
