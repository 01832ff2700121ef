//! The memory of a guest that a node has saved to a file.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::ids::{IdError, SnapshotUuid, SuspensionUuid};
use crate::units::Timestamp;

/// Says that the primary node has the guest's memory, and that it matches the disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Suspension {
    pub uuid: SuspensionUuid,
    pub since: Timestamp,
}

impl Suspension {
    #[must_use]
    pub fn memory(self) -> MemoryId {
        MemoryId::Suspension(self.uuid)
    }
}

/// Names saved memory by what it belongs to. No name is used twice, so a file that was left behind
/// is never taken for a current one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MemoryId {
    /// The node removes it before any guest of the instance begins to execute.
    Suspension(SuspensionUuid),
    /// It stays until it is discarded. Guests only continue from copies of it.
    Snapshot(SnapshotUuid),
}

impl fmt::Display for MemoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Suspension(uuid) => write!(f, "suspension-{uuid}"),
            Self::Snapshot(uuid) => write!(f, "snapshot-{uuid}"),
        }
    }
}

impl FromStr for MemoryId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        match text.split_once('-') {
            Some(("suspension", uuid)) => uuid.parse().map(Self::Suspension),
            Some(("snapshot", uuid)) => uuid.parse().map(Self::Snapshot),
            _ => Err(IdError::new(text, "MemoryId")),
        }
    }
}
