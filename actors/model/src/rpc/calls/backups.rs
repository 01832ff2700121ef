//! The node calls for backup repositories and restore drills.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::config::backups::{BackupId, PruneSelection, Repository};
use crate::config::change_tracking::WriteMark;
use crate::config::description::StoredDescription;
use crate::config::drills::BootSign;
use crate::config::{BulkAddress, CaptureMode, Volume};
use crate::ids::{DiskUuid, InstanceUuid, NodeUuid};
use crate::names::InstanceName;
use crate::params::HypervisorKind;
use crate::units::Millis;

/// Runs a backup task for a limited time, and returns the progress unless the task has finished.
/// Repeating the call as a new step continues the task, which pauses between calls. After a daemon
/// restart, the task starts over.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeBackup {
    /// The unique id of the task. It differs even from that of an identical task of an earlier job.
    pub task_id: Uuid,
    pub repository: Box<Repository>,
    pub action: BackupAction,
    /// How long to run before returning the progress. `None` abandons the task.
    pub report_after: Option<Millis>,
}

/// The task that a [`NodeBackup`] runs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum BackupAction {
    /// Creates the repository, or checks the key of one that exists.
    Prepare,
    /// Makes this the only key that opens the repository. Safe to repeat.
    ChangeKey(crate::params::SecretParams),
    /// Creates a backup, unless it exists.
    Create(Box<NewBackup>),
    /// Restores the backup's disk with the id `from` to a disk that no guest uses.
    Restore {
        instance: InstanceName,
        id: BackupId,
        from: String,
        disk: Box<Volume>,
        is_blank: bool,
    },
    /// Runs one stage of a live restore.
    Live(Box<LiveRestore>),
    /// Fails if one of these backups could not be restored. `disks` are ids as in `from`; an empty
    /// list means all disks.
    Verify { instance: Option<InstanceName>, id: Option<BackupId>, disks: Vec<String> },
    /// Sets or ends the protection of a backup. Safe to repeat.
    Protect { id: BackupId, is_protected: bool },
    /// Removes backups, and frees their space.
    Prune(PruneSelection),
    /// Copies the backups that the repository lacks from another one.
    Copy { from: Box<Repository> },
    /// Extends the object locks, unless that was done recently and it is not forced.
    Lock { is_forced: bool },
}

/// A restore during which the guest runs. The guest reads from the backup and writes to overlays,
/// until its disks contain the data of both.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LiveRestore {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    /// The name of the instance that was backed up.
    pub name: InstanceName,
    pub id: BackupId,
    /// The id of each disk in the backup, and the new disk to restore it to.
    pub disks: Vec<(String, Volume)>,
    pub stage: LiveStage,
}

/// The stages of a live restore, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LiveStage {
    /// Attaches overlays to a guest that has not started executing yet.
    AddOverlays,
    /// Restores one of the disks.
    Fill { index: usize, is_blank: bool },
    /// Copies the overlays onto the disks, and switches the guest to the disks.
    Merge,
    /// Closes the backup.
    End,
}

/// The parameters of a new backup.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NewBackup {
    pub id: BackupId,
    pub instance: InstanceUuid,
    pub name: InstanceName,
    pub description: StoredDescription,
    /// The id of each disk, and the volume to read: the disk or its snapshot.
    pub disks: Vec<(DiskUuid, Volume)>,
    pub reads: BackupSource,
    /// Whether a volume can be larger than the guest's disk, as the backing volume of DRBD is.
    pub has_padding: bool,
    /// Whether to read and send all data, instead of only the changes.
    pub full: bool,
    /// Distinguishes this repository's checkpoints on a disk from those of other repositories.
    pub series: u32,
    /// The series of the cluster's other repositories. Checkpoints of unknown series are removed.
    pub other_series: Vec<u32>,
    /// The disks whose changed blocks the node keeps, each with what the log knows of its writers.
    pub write_marks: BTreeMap<DiskUuid, WriteMark>,
}

/// Hands the changed blocks of an instance's disks from the node that it has left to its new one.
/// If that fails, the next backup reads the disks in full.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceMoveChanges {
    pub instance: InstanceUuid,
    /// The disks as the called node has them, in the same order for both stages.
    pub disks: Vec<Volume>,
    /// The hypervisor of a guest that has migrated. `None` if no guest uses the disks.
    pub migrated: Option<HypervisorKind>,
    pub stage: MoveChangesStage,
}

/// The stages of an [`InstanceMoveChanges`], in order.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MoveChangesStage {
    /// The old node gives them up, and lets the new one read them until its daemon stops.
    Offer { to: NodeUuid },
    /// The new node takes them over.
    Fetch { from: NodeUuid, address: BulkAddress },
}

/// How a backup gets a consistent view of the disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum BackupSource {
    /// The guest is stopped, so the disks are read directly.
    Disks,
    /// The backup reads snapshots.
    Snapshots,
    /// The hypervisor preserves the data that the guest overwrites (fleecing).
    Guest(HypervisorKind),
    /// The guest runs, and the storage creates checkpoints, which are persistent snapshots.
    Checkpoints(HypervisorKind),
}

impl BackupSource {
    /// The guest's state during the backup, assuming that its file systems were not frozen.
    #[must_use]
    pub fn capture_mode(self) -> CaptureMode {
        if self == Self::Disks { CaptureMode::Stopped } else { CaptureMode::Running }
    }
}

impl NodeBackup {
    /// The instance whose disks the call reads or writes.
    #[must_use]
    pub fn instance(&self) -> Option<InstanceUuid> {
        match &self.action {
            BackupAction::Create(new) => Some(new.instance),
            BackupAction::Restore { disk, .. } => Some(disk.instance),
            BackupAction::Live(live) => Some(live.instance),
            BackupAction::Prepare
            | BackupAction::ChangeKey(_)
            | BackupAction::Verify { .. }
            | BackupAction::Protect { .. }
            | BackupAction::Copy { .. }
            | BackupAction::Lock { .. }
            | BackupAction::Prune(_) => None,
        }
    }
}

/// Waits until a running guest shows that it has booted. It changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceAwaitBoot {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    pub sign: BootSign,
    pub timeout: Millis,
}
