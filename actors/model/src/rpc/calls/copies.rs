//! Node calls for snapshots and live disk copies, which act on all disks of a guest at once.

use serde::{Deserialize, Serialize};

use crate::config::Volume;
use crate::ids::{DiskUuid, InstanceUuid, NodeUuid, RunEpoch, SnapshotUuid};
use crate::names::InstanceName;
use crate::params::HypervisorKind;
use crate::units::Millis;

/// Takes, reverts to or removes a snapshot of these disks. Idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceSnapshot {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    pub snapshot: SnapshotUuid,
    pub disks: Vec<Volume>,
    pub action: SnapshotAction,
    /// The memory that [`SnapshotAction::Take`] adds to the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<MemorySource>,
}

/// Where the memory of a snapshot comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MemorySource {
    /// The running guest, which is paused until its memory is on disk.
    Guest,
    Saved(crate::config::MemoryId),
}

/// What an [`InstanceSnapshot`] does.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SnapshotAction {
    /// Takes the snapshot, replacing leftovers of an earlier attempt. A running guest pauses
    /// briefly.
    Take,
    /// Like [`Self::Take`], for new disks that the guest does not use yet. It is not disturbed.
    TakeOfCopies,
    /// Changes nothing, but fails if a revert would fail.
    Check,
    /// Reverts the disks to the snapshot. They keep their size. The guest must be stopped.
    Revert { owner: InstanceName },
    /// Removes the snapshot, and resumes a guest that an interrupted [`Self::Take`] left paused.
    Remove,
}

/// Runs one stage of copying the disks of a running guest. Idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceCopyDisks {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    /// Each disk of the guest, with its copy.
    pub disks: Vec<(DiskUuid, Volume)>,
    pub stage: CopyStage,
}

impl InstanceCopyDisks {
    pub(super) fn volumes_mut(&mut self) -> Vec<&mut Volume> {
        let copies = self.disks.iter_mut().map(|(_, copy)| copy);
        match &mut self.stage {
            CopyStage::Verify { originals, .. } => copies.chain(originals).collect(),
            _ => copies.collect(),
        }
    }
}

/// A stage of a live disk copy.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum CopyStage {
    /// Precedes `Run` for the volumes of an asynchronous replica. Copies only the blocks that have
    /// changed since its checkpoint.
    Resync { to: CopyDestination },
    /// Copies until the copies are in sync, and mirrors the guest's writes from then on. Returns
    /// the progress after `report_after`.
    Run {
        /// `None` if the copies are on the same node.
        to: Option<CopyDestination>,
        report_after: Millis,
    },
    /// Reads the copies back, and fails if they differ from the originals. The guest may pause
    /// briefly. Returns the next `offset` after `report_after`.
    Verify {
        /// `None` if the copies are on the same node.
        to: Option<CopyDestination>,
        /// In the order of the copies.
        originals: Vec<Volume>,
        /// The number of bytes that are already verified, summed over all disks.
        offset: u64,
        report_after: Millis,
    },
    /// Pauses the guest. Fails unless the copies contain all of the guest's writes.
    Hold,
    /// Resumes the guest on the copies, or stops it if that fails.
    Switch,
    /// Cancels the copy. The guest keeps running on its original disks.
    Abandon,
    /// Runs on the target node, and revokes the source node's access to the copies. Fails unless
    /// the guest's memory has arrived too.
    Arrive,
}

/// The target node of a migration that includes the disks.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CopyDestination {
    pub node: NodeUuid,
    pub address: crate::config::BulkAddress,
    /// The epoch of the incoming guest on that node.
    pub epoch: RunEpoch,
    /// Set if the copies are an asynchronous replica that holds this checkpoint.
    pub checkpoint: Option<crate::config::backups::BackupId>,
}
