//! Which lineage the log beside it is of: how often a cluster was recovered with what one holder
//! had.
//!
//! Holders of an older lineage still believe that they are the cluster, and may be a majority of
//! what it was. Every request and reply between holders names the lineage, so that they learn of it
//! as soon as one of them meets a holder of the new one. A log that is empty takes the lineage of
//! whoever sends to it first. Deliberately absent: what becomes of an outdated holder
//! ([`crate::raft::stopper`]).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{Disk, DiskError};

/// Name of the file; its content is the number in decimal digits.
const LINEAGE_FILE: &str = "lineage";

/// The file that has the lineage.
#[derive(Debug)]
pub(crate) struct LineageFile {
    disk: Arc<dyn Disk>,
    kept: Mutex<u64>,
}

impl LineageFile {
    /// Reads it; 0 where it was never written.
    pub(crate) fn open(disk: Arc<dyn Disk>) -> Result<Self, DiskError> {
        let read = disk.read(LINEAGE_FILE).map_err(|e| DiskError::io("read", LINEAGE_FILE, e))?;
        let kept = match read {
            None => 0,
            Some(bytes) => {
                let text = String::from_utf8_lossy(&bytes).into_owned();
                let number = text.trim().parse();
                number.map_err(|_| DiskError::corrupt("the lineage file", format!("{text:?}")))?
            }
        };
        Ok(Self { disk, kept: Mutex::new(kept) })
    }

    /// The lineage of this log.
    pub(crate) fn lineage(&self) -> u64 {
        *self.lock()
    }

    /// The log, which is empty, is of that lineage from now on. Durable; blocks.
    pub(crate) fn take(&self, lineage: u64) -> Result<(), DiskError> {
        let mut kept = self.lock();
        if lineage > *kept {
            self.disk
                .replace(LINEAGE_FILE, format!("{lineage}\n").as_bytes())
                .map_err(|e| DiskError::io("replace", LINEAGE_FILE, e))?;
            *kept = lineage;
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, u64> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::FaultyDisk;

    #[test]
    fn it_is_remembered_and_never_goes_back() {
        let disk: Arc<dyn Disk> = Arc::new(FaultyDisk::in_memory());
        let file = LineageFile::open(disk.clone()).expect("opens");
        assert_eq!(file.lineage(), 0);
        for lineage in [2, 1] {
            file.take(lineage).expect("writes");
        }
        assert_eq!(LineageFile::open(disk.clone()).expect("opens").lineage(), 2);
        disk.replace(LINEAGE_FILE, b"two").expect("writes");
        assert!(matches!(LineageFile::open(disk), Err(DiskError::Corrupt { .. })));
    }
}
