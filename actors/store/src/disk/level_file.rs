//! The file that records the highest state level that this node's log has reached.
//!
//! It is written before any entry of a new level is applied, and read before any other file. A
//! program that does not support the level thus rejects the directory without opening files that it
//! might misread. A program also writes the file if it encounters an unsupported level and stops.

use std::sync::Arc;

use parking_lot::Mutex;

use super::{Disk, DiskError};

/// The name of the file, which contains the level as a decimal number.
const LEVEL_FILE: &str = "level";

/// The level file with its cached content.
#[derive(Debug)]
pub(crate) struct LevelFile {
    disk: Arc<dyn Disk>,
    current: Mutex<u32>,
}

impl LevelFile {
    /// Reads the file. The level is 0 if the file does not exist.
    pub(crate) fn open(disk: Arc<dyn Disk>) -> Result<Self, DiskError> {
        let content =
            disk.read(LEVEL_FILE).map_err(|error| DiskError::io("read", LEVEL_FILE, error))?;
        let level = match content {
            None => 0,
            Some(bytes) => {
                let text = String::from_utf8_lossy(&bytes).into_owned();
                let number = text.trim().parse();
                number.map_err(|_| DiskError::corrupt("the level file", format!("{text:?}")))?
            }
        };
        Ok(Self { disk, current: Mutex::new(level) })
    }

    /// Returns the highest level reached so far.
    pub(crate) fn level(&self) -> u32 {
        *self.lock()
    }

    /// Durably records `level` if it is higher than the current one. Blocks on the disk.
    pub(crate) fn raise_to(&self, level: u32) -> Result<(), DiskError> {
        let mut current = self.lock();
        if level > *current {
            self.disk
                .replace(LEVEL_FILE, format!("{level}\n").as_bytes())
                .map_err(|error| DiskError::io("replace", LEVEL_FILE, error))?;
            *current = level;
        }
        Ok(())
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, u32> {
        self.current.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::FaultyDisk;

    #[test]
    fn the_file_keeps_the_highest_level() {
        let disk: Arc<dyn Disk> = Arc::new(FaultyDisk::in_memory());
        let file = LevelFile::open(disk.clone()).expect("opens");
        assert_eq!(file.level(), 0);
        for level in [4, 5, 3] {
            file.raise_to(level).expect("writes");
        }
        assert_eq!(LevelFile::open(disk).expect("opens").level(), 5);
    }

    #[test]
    fn a_file_without_a_number_is_corrupt() {
        let disk: Arc<dyn Disk> = Arc::new(FaultyDisk::in_memory());
        disk.replace(LEVEL_FILE, b"five").expect("writes");
        assert!(matches!(LevelFile::open(disk), Err(DiskError::Corrupt { .. })));
    }
}
