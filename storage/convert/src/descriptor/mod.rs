//! The `.ovf` file of a package.
//!
//! Gantry adds these elements to Ganeti's section, which Ganeti ignores: `Backend`, `Disks`,
//! `Defaults` in `Hypervisor`, `Label` in `OperatingSystem`, and `Name` and `Vlan` in `Nic`.

mod hardware;
mod read;
mod write;
mod xml;

pub(crate) use read::{BYTES_MAX, InvalidSize, parse_size, read};
pub(crate) use write::write;

// The values of `ResourceType`.
const PROCESSOR: &str = "3";
const MEMORY: &str = "4";
const IDE_CONTROLLER: &str = "5";
const SCSI_CONTROLLER: &str = "6";
const ETHERNET: &str = "10";
const DISK_DRIVE: &str = "17";
const OTHER_CONTROLLER: &str = "20";
const LOGICAL_DISK: &str = "31";
