//! The `.ovf` file of a package.
//!
//! Gantry adds these elements to Ganeti's section, which Ganeti ignores: `Backend`, `Disks`,
//! `Defaults` in `Hypervisor`, `Label` in `OperatingSystem`, and `Name` and `Vlan` in `Nic`.

mod read;
mod write;
mod xml;

pub(crate) use read::{BYTES_MAX, read};
pub(crate) use write::write;

// The values of `ResourceType`.
const PROCESSOR: &str = "3";
const MEMORY: &str = "4";
const SCSI_CONTROLLER: &str = "6";
const ETHERNET: &str = "10";
const DISK_DRIVE: &str = "17";
