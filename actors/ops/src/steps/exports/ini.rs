//! Converts a description to the `config.ini` of an export, and back.
//!
//! Ganeti rejects parameters that it does not know. Hypervisor parameters that have their default
//! values therefore go into a section that Ganeti ignores. That usually covers the parameters that
//! only Gantry has.

mod read;
mod write;

pub(crate) use self::read::{ExportDetails, GANETI_SCSI_SLOTS, read};
pub(crate) use self::write::{ExportOptions, build_config};
