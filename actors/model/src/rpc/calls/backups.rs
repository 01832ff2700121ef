//! The call for work on a repository of backups.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::config::backups::{BackupId, Repository, Victims};
use crate::config::exports::ExportConfig;
use crate::config::{Capture, Volume};
use crate::ids::{DiskUuid, InstanceUuid};
use crate::names::InstanceName;
use crate::params::HypervisorKind;
use crate::units::Millis;

/// Works for some time, and answers how far it is unless it has ended. The same call, as another
/// step, continues; after a restart of the daemon it begins again. Nothing happens in between.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeBackup {
    /// Tells this work from all others, also from the same work of an earlier job.
    pub work: Uuid,
    pub repository: Box<Repository>,
    pub action: BackupAction,
    /// `None` abandons the work.
    pub report_after: Option<Millis>,
}

/// What is done.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum BackupAction {
    /// Creates the repository, or checks the key of one that exists.
    Prepare,
    /// Makes this the key of the repository, unless it is that already.
    ChangeKey(crate::params::SecretParams),
    /// Makes a backup, unless it exists.
    Create(Box<NewBackup>),
    /// Writes a disk of a backup, which had the id `from`, to a disk that no guest uses.
    Restore {
        instance: InstanceName,
        id: BackupId,
        from: String,
        disk: Box<Volume>,
        is_blank: bool,
    },
    /// A part of a restore during which the guest runs.
    Live(Box<LiveRestore>),
    /// Fails if one of these backups could not be restored. `disks` are ids as in `from`; none
    /// means all.
    Verify { instance: Option<InstanceName>, id: Option<BackupId>, disks: Vec<String> },
    /// Removes backups, and frees their space.
    Prune(Victims),
}

/// The guest reads from the backup and writes to overlays, until its disks have both.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LiveRestore {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    /// The instance of the backup.
    pub name: InstanceName,
    pub id: BackupId,
    /// Each new disk, after the id of the disk that it gets from the backup.
    pub disks: Vec<(String, Volume)>,
    pub stage: LiveStage,
}

/// In this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LiveStage {
    /// Gives overlays to a guest that has not executed yet.
    Cover,
    /// Restores one of the disks.
    Fill { index: usize, is_blank: bool },
    /// Copies the overlays onto the disks, and lets the guest use these.
    Merge,
    /// Closes the backup.
    End,
}

/// A backup that is to be made.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NewBackup {
    pub id: BackupId,
    pub instance: InstanceUuid,
    pub name: InstanceName,
    pub config: ExportConfig,
    /// The id of each disk, with what is read: the disk or its snapshot.
    pub disks: Vec<(DiskUuid, Volume)>,
    pub reads: BackupSource,
    /// Whether what is read can be longer than the disk of the guest: the volume below DRBD.
    pub has_padding: bool,
    /// Whether everything is read and sent.
    pub full: bool,
    /// Tells the marks of this repository on a disk from those of others.
    pub series: u32,
    /// Those of the cluster's other repositories. Marks of any further series are removed.
    pub other_series: Vec<u32>,
}

/// How the disks are kept from changing during a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum BackupSource {
    /// No guest runs.
    Disks,
    /// They are snapshots.
    Snapshots,
    /// The hypervisor keeps what the guest overwrites.
    Guest(HypervisorKind),
    /// The guest runs, and the storage sets marks, which are snapshots that stay.
    Marks(HypervisorKind),
}

impl BackupSource {
    /// What the guest was doing, unless its file systems were frozen.
    #[must_use]
    pub fn capture(self) -> Capture {
        if self == Self::Disks { Capture::Stopped } else { Capture::Running }
    }
}

impl NodeBackup {
    /// The instance whose disks it reads or writes.
    #[must_use]
    pub fn instance(&self) -> Option<InstanceUuid> {
        match &self.action {
            BackupAction::Create(new) => Some(new.instance),
            BackupAction::Restore { disk, .. } => Some(disk.instance),
            BackupAction::Live(live) => Some(live.instance),
            BackupAction::Prepare
            | BackupAction::ChangeKey(_)
            | BackupAction::Verify { .. }
            | BackupAction::Prune(_) => None,
        }
    }
}
