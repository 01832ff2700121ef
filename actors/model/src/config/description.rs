//! The description of an instance, from which a restore, an import or a clone creates another.
//!
//! It describes the guest, and names no node. Backups store it for years, so a change that an older
//! program would misread needs a new [`DESCRIPTION_VERSION`].

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::config::backups::BackupId;
use crate::config::machine::{Board, DiskDevice, Identity, NicDevice};
use crate::config::{DiskTemplate, InstanceSettings};
use crate::ids::{DiskUuid, InstanceUuid};
use crate::names::InstanceName;
use crate::opcodes::{DiskRequest, NicRequest};
use crate::params::{BackendOverrides, HypervisorKind, PrivateParams, RawHvParams};
use crate::units::MiB;

/// The version of [`InstanceDescription`] that this program writes and reads.
pub const DESCRIPTION_VERSION: u32 = 1;

/// An instance, apart from its place in a cluster. What is `None` is unknown, because the
/// description comes from an export that does not have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceDescription {
    pub version: u32,
    pub name: InstanceName,
    /// Tells instances apart that have had the same name.
    pub uuid: Option<InstanceUuid>,
    pub tags: Vec<String>,
    pub settings: InstanceSettings,
    /// May be empty.
    pub os: String,
    pub osparams: BTreeMap<String, String>,
    /// Stored beside the description, because they are sealed on their way to the repository.
    #[serde(skip)]
    pub osparams_private: PrivateParams,
    pub hypervisor: Option<HypervisorKind>,
    /// They are checked only when they are used, so that a restore can override an outdated one.
    pub hvparams: RawHvParams,
    /// The other hypervisor parameters, whose built-in defaults nobody has changed.
    pub default_hvparams: RawHvParams,
    pub beparams: BackendOverrides,
    pub disk_template: Option<DiskTemplate>,
    pub disks: Vec<DiskDescription>,
    pub nics: Vec<NicDescription>,
    /// It has a UUID, and no generation id.
    pub identity: Option<Identity>,
    pub board: Option<Board>,
}

/// A disk of an [`InstanceDescription`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskDescription {
    /// The request that creates such a disk.
    pub request: DiskRequest,
    /// The name of its content: the disk's UUID, or a file of an export.
    pub dump: String,
    /// See [`Disk::stable_id`](super::Disk::stable_id).
    pub stable_id: Option<DiskUuid>,
    pub device: Option<DiskDevice>,
}

/// A NIC of an [`InstanceDescription`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NicDescription {
    /// The request that creates such a NIC. It may have both a network and its parameters.
    pub request: NicRequest,
    pub device: Option<NicDevice>,
}

/// A description as a backup stores it. Nodes pass it on unchanged, so the signature stays valid.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StoredDescription {
    /// An [`InstanceDescription`].
    pub json: String,
    /// Its private OS parameters.
    pub private: PrivateParams,
    /// In hexadecimal. The master adds it when it sends the description to a node.
    pub signature: String,
}

/// Why a description cannot be stored or read.
#[derive(Debug, thiserror::Error)]
pub enum DescriptionError {
    #[error(
        "its description has version {0}, but this Gantry only reads version \
         {DESCRIPTION_VERSION}; upgrade Gantry"
    )]
    UnknownVersion(u32),
    #[error("its description is not valid")]
    Invalid(#[from] serde_json::Error),
}

impl StoredDescription {
    /// Encodes a description, without signing it.
    ///
    /// # Errors
    /// [`DescriptionError::Invalid`] if JSON cannot represent it.
    pub fn new(description: InstanceDescription) -> Result<Self, DescriptionError> {
        let json = serde_json::to_string(&description)?;
        Ok(Self { json, private: description.osparams_private, signature: String::new() })
    }

    /// Decodes the description, without checking its signature.
    ///
    /// # Errors
    /// [`DescriptionError`] if it has another version, or is not a description.
    pub fn read(&self) -> Result<InstanceDescription, DescriptionError> {
        #[derive(Deserialize)]
        struct Prefix {
            version: u32,
        }
        let Prefix { version } = serde_json::from_str(&self.json)?;
        if version != DESCRIPTION_VERSION {
            return Err(DescriptionError::UnknownVersion(version));
        }
        let description = serde_json::from_str(&self.json)?;
        Ok(InstanceDescription { osparams_private: self.private.clone(), ..description })
    }
}

/// A backup that a node has found.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FoundBackup {
    pub id: BackupId,
    pub description: StoredDescription,
    /// The size of each disk as the guest saw it. The storage may have rounded it up.
    pub disk_sizes: Vec<MiB>,
    /// Whether a master has signed `description`. Only the master sets this; nodes are not trusted.
    #[serde(skip)]
    pub is_signed: bool,
    /// As in [`FoundExport`](super::exports::FoundExport).
    #[serde(skip)]
    pub harmless_private: Vec<String>,
}
