//! Checksums of log records and files.

use sha2::{Digest, Sha256};

/// Length of a record checksum. It is enough to detect a flipped bit or a torn or misplaced record,
/// but is no defence against an attacker.
pub(crate) const RECORD_CHECKSUM_BYTES: usize = 8;

/// Returns the checksum of a record. It covers the index, so that a misplaced record is detected.
pub(crate) fn record_checksum(index: u64, bytes: &[u8]) -> [u8; RECORD_CHECKSUM_BYTES] {
    let digest = Sha256::new().chain_update(index.to_be_bytes()).chain_update(bytes).finalize();
    let mut sum = [0; RECORD_CHECKSUM_BYTES];
    sum.copy_from_slice(&digest[..RECORD_CHECKSUM_BYTES]);
    sum
}

/// Returns the checksum of a whole file.
pub(crate) fn file_checksum(bytes: &[u8]) -> [u8; 32] {
    Sha256::digest(bytes).into()
}
