//! Node calls for exports and imports.
//!
//! The node that has the disks drives the transfer. The node that stores the export only grants it
//! access.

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
    /// `true` takes the snapshots, `false` removes them.
    pub take: bool,
}

/// Moves the data of one disk to or from the file of an export.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceDump {
    pub disk: Volume,
    pub direction: DumpDirection,
    /// The maximum amount to read or write. The disk may be larger than its recorded size, and its
    /// snapshot may be larger than the disk.
    pub size: crate::units::MiB,
    /// The OS script that reads or writes the disk, which must be among the script's disks. `None`
    /// makes a raw copy.
    pub script: Option<Box<InstanceRunOsScript>>,
    /// The node that stores the export.
    pub export_node: NodeUuid,
    pub export_node_address: crate::config::BulkAddress,
    /// The [handshake](crate::config::exports::HANDSHAKE_KEYS), if the dump comes from another
    /// cluster.
    pub foreign: Option<PrivateParams>,
    /// The name of the file in the export.
    pub file: String,
    /// The deflate level for the transfer, or 0 for no compression.
    pub compression: u8,
}

/// The direction of a dump.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DumpDirection {
    /// From a disk that no guest uses.
    Export,
    /// From a snapshot; the guest may run.
    ExportSnapshot,
    /// To a new disk.
    Import {
        /// Whether the disk reads as zeros already.
        is_blank: bool,
        /// Whether the export is removed before the disk is used. Its file may then become the
        /// disk.
        may_take_file: bool,
    },
}

/// Changes the exports that a node stores. Each action is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum NodeExport {
    /// Starts an export, which is not listed yet, and allows the node `from` to write its dumps.
    Begin { name: InstanceName, instance: InstanceUuid, from: NodeUuid },
    /// Allows `from` to write the dumps again. A restart of the daemon ends that permission.
    Resume { name: InstanceName, instance: InstanceUuid, from: NodeUuid },
    /// Completes the export. Only now does it replace the previous export.
    Finish { name: InstanceName, instance: InstanceUuid, config: Box<ExportConfig> },
    /// Removes the leftovers of an incomplete export.
    Abandon { name: InstanceName, instance: InstanceUuid },
    /// Lets a node read the dumps for a new instance, as long as the export has this stamp.
    Offer { path: String, stamp: u64, instance: InstanceUuid, to: NodeUuid },
    /// Offers a stopped instance to other clusters. Anyone who knows the secret can read its disks
    /// until it is started.
    OfferCrossCluster {
        instance: InstanceUuid,
        secret: PrivateParams,
        config: Box<ExportConfig>,
        disks: Vec<Volume>,
    },
    /// Withdraws either kind of offer.
    Withdraw { instance: InstanceUuid },
    /// Removes an export, unless the `id` in its `config.ini` equals `except`. The exception is
    /// needed because nodes may share their export directory.
    Remove { name: InstanceName, except: Option<String> },
}
