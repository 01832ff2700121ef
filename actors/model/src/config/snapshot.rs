//! Snapshots of the disks of an instance. They may contain its memory, but not its configuration.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::disks::DiskLocation;
use super::{DiskMode, Instance, Volume};
use crate::ids::{DiskUuid, NodeUuid, SnapshotUuid};
use crate::units::Timestamp;

/// Maximum number of snapshots of one instance. Each is part of the instance's record, and slows
/// down LVM's commands on its node.
pub const SNAPSHOTS_MAX: usize = 64;

/// Maximum length of a snapshot name. Longer names would break the layout of listings.
const NAME_BYTES_MAX: usize = 64;

/// The content that all disks of an instance had at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Snapshot {
    /// Also part of the name of every volume or file that is created for the snapshot.
    pub uuid: SnapshotUuid,
    /// Unique within the instance.
    pub name: String,
    pub ctime: Timestamp,
    /// The disks that the instance had when the snapshot was taken.
    pub disks: Vec<DiskUuid>,
    pub state: SnapshotState,
    /// `None` until it has been taken.
    pub capture: Option<CaptureMode>,
    /// The node that has the guest's memory of that moment, if it was saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_on: Option<NodeUuid>,
    /// The machine's `cloud_init_id` at that moment, which a later reinstallation changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloud_init_id: Option<uuid::Uuid>,
    /// Whether the instance's schedule took it. Only such snapshots are removed automatically.
    #[serde(default)]
    pub is_scheduled: bool,
    /// The nodes of a replicated instance that have no complete copy of it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub missing_on: BTreeSet<NodeUuid>,
}

impl Snapshot {
    /// Whether this node of its instance has all of its data.
    #[must_use]
    pub fn is_on(&self, node: NodeUuid) -> bool {
        self.state != SnapshotState::Incomplete && !self.missing_on.contains(&node)
    }

    /// The name of the scheduled snapshot that is due at this time, such as `auto-20261231-0230Z`.
    #[must_use]
    pub fn scheduled_name(due: Timestamp) -> String {
        due.to_jiff().strftime("auto-%Y%m%d-%H%MZ").to_string()
    }
}

impl Instance {
    /// The snapshots, with the state that users see.
    #[must_use]
    pub fn snapshots_for_users(&self) -> Vec<Snapshot> {
        let mut snapshots = self.snapshots.clone();
        for snapshot in &mut snapshots {
            if snapshot.state == SnapshotState::Ready && !snapshot.is_on(self.primary) {
                snapshot.state = SnapshotState::Unavailable;
            }
        }
        snapshots
    }

    /// The disks that `snapshot` has captured, as `node` sees them.
    #[must_use]
    pub fn volumes_in(&self, snapshot: &Snapshot, node: NodeUuid) -> Vec<Volume> {
        let mut volumes = self.volumes(node);
        volumes.retain(|volume| snapshot.disks.contains(&volume.uuid));
        volumes
    }
}

impl Volume {
    /// The name of the logical volume that holds the snapshot `id` of this disk.
    #[must_use]
    pub fn snapshot_volume_name(&self, id: impl std::fmt::Display) -> String {
        format!("{}.snap.{id}", self.uuid)
    }

    /// The `plain` volume that holds a snapshot of this disk. It need not exist. `None` if the
    /// template keeps its snapshots in another way.
    #[must_use]
    pub fn snapshot_volume(&self, id: SnapshotUuid) -> Option<Self> {
        let has_volumes = self.template().features().snapshots_are_volumes;
        let mut volume = self.data_volume().filter(|_| has_volumes)?;
        if let DiskLocation::Plain { name, .. } = &mut volume.location {
            *name = self.snapshot_volume_name(id);
        }
        let uuid = DiskUuid(uuid::Uuid::from_u128(self.uuid.0.as_u128() ^ id.0.as_u128()));
        Some(Self { uuid, mode: DiskMode::Rw, firmware: None, ..volume })
    }
}

/// What can be done with a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum SnapshotState {
    /// Its creation or removal is in progress or was interrupted. It can only be removed.
    Incomplete,
    Ready,
    /// Only some of the disks may have been reverted yet, so the instance must not start.
    Reverting,
    /// The primary node has no copy of it. Only [`Instance::snapshots_for_users`] has this state.
    Unavailable,
}

/// What the guest was doing when a snapshot was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum CaptureMode {
    /// The guest was not running.
    Stopped,
    /// The guest agent had flushed and frozen the file systems.
    Frozen,
    /// The guest was running, so the disks are only crash-consistent.
    Running,
}

/// A snapshot cannot have this name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the name of a snapshot has up to {NAME_BYTES_MAX} letters, digits, dots, hyphens and \
     underscores, and starts with a letter or digit"
)]
pub struct InvalidSnapshotName;

/// Checks a name that a user has chosen.
///
/// # Errors
/// [`InvalidSnapshotName`] if the name is empty, too long, or has characters that are not allowed.
pub fn check_snapshot_name(name: &str) -> Result<(), InvalidSnapshotName> {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    if is_plain && name.starts_with(char::is_alphanumeric) && name.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    Err(InvalidSnapshotName)
}
