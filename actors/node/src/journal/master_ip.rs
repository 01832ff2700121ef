//! The journal's record that this machine may have the master IP.
//!
//! The record is written before the address is added and deleted after the address is removed, so
//! the next run of the daemon finds an address that a crash left behind.

use gantry_model::config::MasterIp;
use redb::ReadableTable;

use super::local::read;
use super::tables::encode;
use super::{Journal, JournalError};

/// The only key of the table.
const MASTER_IP: &str = "master-ip";

impl Journal {
    /// The master IP that may be configured on this machine.
    ///
    /// # Errors
    /// `LocalDamaged` if the record cannot be decoded, or `Disk`.
    pub fn master_ip(&self) -> Result<Option<MasterIp>, JournalError> {
        self.disk.submit(|tables| {
            let found = tables.addresses.get(MASTER_IP)?;
            let what = || "the master IP record".to_owned();
            found.map(|bytes| read(bytes.value(), what)).transpose()
        })
    }

    /// Records that an address may be configured from now on, or that none is.
    ///
    /// # Errors
    /// `Encode` or `Disk`, in which case the address must not be added.
    pub fn record_master_ip(&self, address: Option<&MasterIp>) -> Result<(), JournalError> {
        let encoded =
            address.map(|address| encode("address of the master", address)).transpose()?;
        self.disk.submit(move |tables| {
            match encoded {
                Some(bytes) => drop(tables.addresses.insert(MASTER_IP, &bytes[..])?),
                None => drop(tables.addresses.remove(MASTER_IP)?),
            }
            tables.changed = true;
            Ok(())
        })
    }
}
