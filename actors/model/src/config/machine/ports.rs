//! Disks and NICs that an imported machine has elsewhere, or of another model, than its parameters
//! say. Other programs choose a bus for each disk and a model for each NIC.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::params::{DiskType, KvmParams, NicType, ScsiController};

/// The bus of one disk, and its address there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DiskPort {
    /// A PCI device at the address of its attachment.
    Virtio,
    /// On the controller of the chipset. Each of q35's six buses has only unit 0.
    Ide { bus: u8, unit: u8 },
    /// On [`super::Controller::Sata`], which has six ports.
    Sata { port: u8 },
    /// On [`super::Controller::Scsi`].
    Scsi { target: u8, lun: u8 },
    /// Target 0 of a SCSI controller of its own, which is at the address of its attachment.
    OwnScsi { lun: u8 },
}

impl DiskPort {
    /// Whether the attachment of the disk needs a PCI address.
    #[must_use]
    pub fn is_pci(self) -> bool {
        matches!(self, Self::Virtio | Self::OwnScsi { .. })
    }
}

impl fmt::Display for DiskPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Virtio => write!(f, "virtio"),
            Self::Ide { bus, unit } => write!(f, "IDE {bus}:{unit}"),
            Self::Sata { port } => write!(f, "SATA {port}"),
            Self::Scsi { target, lun } => write!(f, "SCSI {target}:{lun}"),
            Self::OwnScsi { lun } => write!(f, "SCSI 0:{lun}"),
        }
    }
}

/// The parameters that choose the buses of disks and the model of NICs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeviceTypes {
    pub disk: DiskType,
    pub scsi_controller: ScsiController,
    pub nic: NicType,
}

impl DeviceTypes {
    #[must_use]
    pub fn new(params: &KvmParams) -> Self {
        Self {
            disk: params.disk_type,
            scsi_controller: params.scsi_controller_type,
            nic: params.nic_type,
        }
    }
}
