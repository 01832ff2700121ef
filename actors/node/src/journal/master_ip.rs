//! The note that this machine has the address of the master: written before the address is put up,
//! removed after it was taken down. What a crash leaves is found by the next run.

use gantry_model::config::MasterIp;
use redb::ReadableTable;

use super::local::read;
use super::tables::encode;
use super::{Journal, JournalError};

/// Its only key.
const MASTER_IP: &str = "master-ip";

impl Journal {
    /// The address that may be up here.
    ///
    /// # Errors
    /// When the disk fails or the note is damaged.
    pub fn master_ip(&self) -> Result<Option<MasterIp>, JournalError> {
        self.disk.submit(|tables| {
            let found = tables.addresses.get(MASTER_IP)?;
            let what = || "the master IP record".to_owned();
            found.map(|bytes| read(bytes.value(), what)).transpose()
        })
    }

    /// Notes that an address may be up here from now on, or that none is.
    ///
    /// # Errors
    /// When the disk fails: then it must not be put up.
    pub fn note_master_ip(&self, address: Option<&MasterIp>) -> Result<(), JournalError> {
        let noted = address.map(|address| encode("address of the master", address)).transpose()?;
        self.disk.submit(move |tables| {
            match noted {
                Some(bytes) => drop(tables.addresses.insert(MASTER_IP, bytes.as_slice())?),
                None => drop(tables.addresses.remove(MASTER_IP)?),
            }
            tables.changed = true;
            Ok(())
        })
    }
}
