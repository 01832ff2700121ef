//! Calls to disk actors.

use serde::{Deserialize, Serialize};

use crate::disks::DiskLocation;
use crate::names::InstanceName;
use crate::objects::{MirrorRole, Volume};
use crate::units::MiB;

/// Makes the storage of a disk, of full size. Done again, it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskCreate {
    pub disk: Volume,
    /// The name of its instance. Storage that can label a disk shows it to the administrator.
    pub owner: InstanceName,
}

/// Removes the storage of a disk. Done again, it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskRemove {
    pub disk: Volume,
}

/// Copies an image to the start of a disk and flushes it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskWriteImage {
    pub disk: Volume,
    /// Absolute path of the image on that node.
    pub image: String,
}

/// Overwrites a part of a disk with zeros and flushes it (D59).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskWipe {
    pub disk: Volume,
    /// Where the part begins.
    pub offset: MiB,
    pub size: MiB,
}

/// Gives the storage of a disk another name: so a volume that exists becomes a disk of an instance.
/// Done again, it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskRename {
    /// The disk at its new place.
    pub disk: Volume,
    pub from: DiskLocation,
    /// The name of its instance, as in [`DiskCreate`]; none if it belongs to none any more.
    pub owner: Option<InstanceName>,
}

/// Makes a disk as large as it says here. A disk that is large enough stays as it is.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskGrow {
    /// The disk, with its new size.
    pub disk: Volume,
}

/// Gives the replica of a mirrored disk on this node a role. Done again, it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskSetRole {
    pub disk: Volume,
    pub role: MirrorRole,
    /// To be used here although the other replica may have what this one lacks, which is lost then.
    pub force: bool,
}

/// Waits until the replica of a mirrored disk on this node has all that the other one has.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskAwaitSync {
    pub disk: Volume,
}
