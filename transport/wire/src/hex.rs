//! Hex encoding for hashes and keys.

/// Encodes each byte as two lowercase hex digits.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}
