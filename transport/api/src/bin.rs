//! The bin, which keeps deleted instances and disks for a while.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Time;

/// A deleted instance or disk that still has its data.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BinEntry {
    /// The UUID of the instance or the disk.
    pub uuid: Uuid,
    pub kind: BinEntryKind,
    /// The name that the instance had, or that the disk's instance has.
    pub instance: String,
    /// For a disk: its name, or else the index that it had.
    pub disk: Option<String>,
    /// The project whose quota it counts against.
    pub project: Option<String>,
    pub size_mib: u64,
    pub deleted: Time,
    pub deleted_by: Option<String>,
    /// When it is purged.
    pub expires: Time,
}

/// What an entry of the bin is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BinEntryKind {
    Instance,
    Disk,
}

/// Brings an entry of the bin back. A job that follows starts an instance that was running.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Restoration {
    /// For an instance whose name another one has got. Needs `write`.
    pub name: Option<String>,
}
