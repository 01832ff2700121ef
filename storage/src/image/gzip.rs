//! Handles gzip files with data after their end, such as the metadata of OpenWrt's images.

use std::io;

use super::size::ImageBytes;

/// How much data may follow the compressed stream. OpenWrt appends at most 31 KiB.
const APPENDED_BYTES_MAX: usize = 64 * 1024;

/// Each of OpenWrt's blocks ends with this magic number, a checksum, a type and its own length.
const FWTOOL_MAGIC: &[u8] = b"FWx0";
const FWTOOL_TRAILER_BYTES: usize = 16;

/// gzip's exit code for a warning. When it decompresses a pipe, that is one about appended data.
pub(super) const WARNING_EXIT_CODE: i32 = 2;

fn read_tail(image: &dyn ImageBytes) -> io::Result<Vec<u8>> {
    image.read(image.length().saturating_sub(APPENDED_BYTES_MAX as u64), APPENDED_BYTES_MAX)
}

/// The low 32 bits of the content's size, if the stream ends where the file or OpenWrt's blocks do.
pub(super) fn read_stored_size(image: &dyn ImageBytes) -> io::Result<Option<u32>> {
    let tail = read_tail(image)?;
    let mut rest = &tail[..];
    while let Some(trailer) = rest.last_chunk::<FWTOOL_TRAILER_BYTES>()
        && let (true, [.., a, b, c, d]) = (trailer.starts_with(FWTOOL_MAGIC), *trailer)
    {
        let block_bytes = (u32::from_be_bytes([a, b, c, d]) as usize).max(FWTOOL_TRAILER_BYTES);
        rest = &rest[..rest.len().saturating_sub(block_bytes)];
    }
    Ok(rest.last_chunk().copied().map(u32::from_le_bytes))
}

/// Whether a stream of `n_bytes` ends shortly before the file does. gzip also takes a damaged
/// second member for appended data, and then the rest of the image would be missing.
pub(super) fn ends_with_stream(image: &dyn ImageBytes, n_bytes: u64) -> io::Result<bool> {
    let stored = &n_bytes.to_le_bytes()[..4];
    Ok(read_tail(image)?.windows(4).any(|bytes| bytes == stored))
}
