//! The calls of exports and imports. The node with the disks moves the data; the node that keeps
//! the export only admits it.

use serde::{Deserialize, Serialize};

use super::InstanceRunOsScript;
use crate::config::Volume;
use crate::config::exports::ExportConfig;
use crate::ids::{InstanceUuid, NodeUuid};
use crate::names::InstanceName;
use crate::params::{HypervisorKind, PrivateParams};

/// Replaces or removes the temporary snapshots of an instance's disks.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceCapture {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    /// Each [`Volume::data_volume`] with its [`Volume::snapshot`].
    pub disks: Vec<(Volume, Volume)>,
    /// False removes them.
    pub take: bool,
}

/// Moves the data of one disk to or from the file of an export.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceDump {
    pub disk: Volume,
    pub direction: DumpDirection,
    /// The most that is read or written. The disk may be larger than recorded, and its snapshot
    /// larger than the disk.
    pub size: crate::units::MiB,
    /// What reads or writes the disk, which is one of its disks. `None` copies it as it is.
    pub script: Option<Box<InstanceRunOsScript>>,
    /// The node that keeps the export.
    pub keeper: NodeUuid,
    /// Where its daemon listens, as `host:port`.
    pub keeper_address: String,
    /// If the dump comes from another cluster instead: its [handshake](crate::config::exports::HANDSHAKE).
    pub foreign: Option<PrivateParams>,
    /// The name of the file in the export.
    pub file: String,
    /// A level of deflate for the way, or 0.
    pub compression: u8,
}

/// Which way a dump goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DumpDirection {
    /// From a disk that no guest uses.
    Export,
    /// From a snapshot; the guest may run.
    ExportSnapshot,
    /// To a new disk, which may read as zeros already.
    Import { is_blank: bool },
}

/// Changes the exports that a node keeps. Each action can be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum NodeExport {
    /// Begins an export that is not listed yet, and lets a node write its dumps.
    Begin { name: InstanceName, instance: InstanceUuid, from: NodeUuid },
    /// Completes it. Only now it replaces the previous export.
    Finish { name: InstanceName, instance: InstanceUuid, config: Box<ExportConfig> },
    /// Removes what there is of an export that was not completed.
    Abandon { name: InstanceName, instance: InstanceUuid },
    /// Lets a node read the dumps for a new instance, as long as the export has this stamp.
    Offer { path: String, stamp: u64, instance: InstanceUuid, to: NodeUuid },
    /// Lets anybody who knows the secret read a stopped instance, until it is started.
    OfferAbroad {
        instance: InstanceUuid,
        secret: PrivateParams,
        config: Box<ExportConfig>,
        disks: Vec<Volume>,
    },
    /// Takes either offer back.
    Withdraw { instance: InstanceUuid },
    /// Removes an export, unless its `config.ini` has this `id`: nodes may share their directory.
    Remove { name: InstanceName, except: Option<String> },
}
