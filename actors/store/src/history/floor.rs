//! The file that stores the position below which missing history records are not fetched.
//!
//! The segments alone cannot tell expired records from records that have not been fetched yet.

use super::opening::read_range;
use crate::disk::checksum::{RECORD_CHECKSUM_BYTES, record_checksum};
use crate::disk::{DiskError, HistoryFiles};

/// The file's name among the segments. It contains the position and its checksum.
pub(crate) const FLOOR_FILE: &str = "floor";

const FILE_BYTES: usize = size_of::<u64>() + RECORD_CHECKSUM_BYTES;

/// Replaces the stored floor atomically.
pub(crate) fn save_floor(files: &dyn HistoryFiles, floor: u64) -> Result<(), DiskError> {
    let written = files.put(FLOOR_FILE, &encode(floor));
    written.map_err(|error| DiskError::io("write", "the floor of the history", error))
}

/// Reads the stored floor. The file must exist.
pub(super) fn load_floor(files: &dyn HistoryFiles) -> Result<u64, DiskError> {
    let bytes = read_range(files, FLOOR_FILE, 0, FILE_BYTES as u64)?;
    let floor = bytes.first_chunk().copied().map(u64::from_be_bytes);
    floor.filter(|floor| encode(*floor) == bytes).ok_or_else(|| {
        DiskError::corrupt("the floor of the history", "its checksum does not match")
    })
}

fn encode(floor: u64) -> Vec<u8> {
    let mut bytes = floor.to_be_bytes().to_vec();
    bytes.extend(record_checksum(floor, &[]));
    bytes
}
