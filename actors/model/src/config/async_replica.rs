//! Asynchronous replicas: copies of an instance's local disks on a second node, which a *round*
//! updates at intervals. `docs/design/async-replicas.md` explains the protocol.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::backups::BackupId;
use super::disks::{DiskKind, Reach};
use super::{Disk, Instance};
use crate::ids::{DiskUuid, NodeUuid, RunEpoch};
use crate::units::{Millis, Timestamp};

/// The allowed times between rounds. Each round is a job and pauses the guest for a moment, so more
/// frequent ones would burden both. For rarer ones, a backup is the better tool.
pub const INTERVALS: RangeInclusive<Millis> = Millis(10_000)..=Millis(24 * 3_600_000);

/// The interval of a new replica.
pub const DEFAULT_INTERVAL: Millis = Millis(60_000);

/// Distinguishes the checkpoints of rounds from those of repositories, whose series are hashes.
pub const CHECKPOINT_SERIES: u32 = 0;

/// Where and how often an instance is replicated.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AsyncReplica {
    /// Never the primary node.
    pub node: NodeUuid,
    /// The time from the start of one round to the start of the next.
    pub interval: Millis,
    /// The most writes that a failover may lose without the operator's consent; `None` for none.
    pub loss_max: Option<Millis>,
    /// The volumes on `node`. Each has the [`Disk::stable_id`] of the disk that it copies. They
    /// follow changes of the instance's disks in the next round.
    pub disks: Vec<Disk>,
}

impl AsyncReplica {
    /// The volume that copies `disk`, if it has been created.
    #[must_use]
    pub fn copy_of(&self, disk: &Disk) -> Option<&Disk> {
        self.disks.iter().find(|copy| copy.stable_id() == disk.stable_id())
    }
}

/// The moment that a replica holds. It is not a part of the instance, because it changes with every
/// round, which is no change of the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RecoveryPoint {
    /// The replica has every write that was acknowledged before this time. It also names the logs
    /// of this point on the replica's node.
    pub at: Timestamp,
    /// The volumes that hold it. Any other volume of the replica is incomplete.
    pub disks: Vec<DiskUuid>,
    /// The checkpoint on the primary node whose changed blocks include all later writes.
    pub checkpoint: BackupId,
    /// The length of the redo log that leads to this point; 0 if there is none.
    pub redo_bytes: u64,
    /// When all blocks were last compared.
    pub compared_at: Timestamp,
    /// The instance's last epoch, if no guest was running.
    pub stopped_in: Option<RunEpoch>,
}

impl Instance {
    /// Whether its disks hold data that only its primary node has.
    #[must_use]
    pub fn has_local_data(&self) -> bool {
        let rules = self.disk_template.rules();
        rules.reach == Reach::Node && rules.kind != DiskKind::Fake
    }

    /// The node of the asynchronous replica, if there is one.
    #[must_use]
    pub fn replica_node(&self) -> Option<NodeUuid> {
        self.async_replica.as_ref().map(|replica| replica.node)
    }

    /// The only node that can take over the disks without a full copy, if there is one.
    #[must_use]
    pub fn standby_node(&self) -> Option<NodeUuid> {
        self.secondary.or(self.replica_node())
    }
}

/// Formats a duration as options take it, in the largest unit that divides it: `90s`, `5m`, `1d`.
#[must_use]
pub fn format_interval(duration: Millis) -> String {
    let seconds = duration.seconds();
    let units = [(86_400, 'd'), (3_600, 'h'), (60, 'm')];
    match units.into_iter().find(|(unit, _)| seconds > 0 && seconds.is_multiple_of(*unit)) {
        Some((unit, suffix)) => format!("{}{suffix}", seconds / unit),
        None => format!("{seconds}s"),
    }
}
