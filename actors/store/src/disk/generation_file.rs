//! The file that stores the log's recovery generation.
//!
//! The generation rises whenever the cluster is recovered from the log of a single member. Members
//! of an older generation still consider themselves the cluster, and may even be a majority of the
//! old membership. Every Raft request and reply carries the generation, so they learn of the
//! recovery as soon as they talk to a member of the new generation ([`crate::raft::stopper`] then
//! stops them). An empty log adopts the generation of the first node that sends to it.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::{Disk, DiskError};

/// Name of the file, which contains the generation as a decimal number.
const GENERATION_FILE: &str = "generation";

/// The recovery generation on disk, with a cached copy.
#[derive(Debug)]
pub(crate) struct GenerationFile {
    disk: Arc<dyn Disk>,
    generation: Mutex<u64>,
}

impl GenerationFile {
    /// Reads the file. The generation is 0 if the file does not exist.
    pub(crate) fn open(disk: Arc<dyn Disk>) -> Result<Self, DiskError> {
        let read =
            disk.read(GENERATION_FILE).map_err(|e| DiskError::io("read", GENERATION_FILE, e))?;
        let generation = match read {
            None => 0,
            Some(bytes) => {
                let text = String::from_utf8_lossy(&bytes).into_owned();
                let number = text.trim().parse();
                number
                    .map_err(|_| DiskError::corrupt("the generation file", format!("{text:?}")))?
            }
        };
        Ok(Self { disk, generation: Mutex::new(generation) })
    }

    pub(crate) fn current(&self) -> u64 {
        *self.lock()
    }

    /// Durably raises the generation of a log that is still empty. Never lowers it. Blocks.
    pub(crate) fn raise_to(&self, generation: u64) -> Result<(), DiskError> {
        let mut current = self.lock();
        if generation > *current {
            self.disk
                .replace(GENERATION_FILE, format!("{generation}\n").as_bytes())
                .map_err(|e| DiskError::io("replace", GENERATION_FILE, e))?;
            *current = generation;
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, u64> {
        self.generation.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::FaultyDisk;

    #[test]
    fn generation_is_persisted_and_never_decreases() {
        let disk: Arc<dyn Disk> = Arc::new(FaultyDisk::in_memory());
        let file = GenerationFile::open(disk.clone()).expect("opens");
        assert_eq!(file.current(), 0);
        for generation in [2, 1] {
            file.raise_to(generation).expect("writes");
        }
        assert_eq!(GenerationFile::open(disk.clone()).expect("opens").current(), 2);
        disk.replace(GENERATION_FILE, b"two").expect("writes");
        assert!(matches!(GenerationFile::open(disk), Err(DiskError::Corrupt { .. })));
    }
}
