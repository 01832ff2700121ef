//! Checksums of the blocks of a disk, for comparing disks that are in use or on two nodes.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use gantry_host::fs::direct_io::{AlignedBuffer, DirectFile};

/// The number of bytes that one checksum covers. File systems rarely write less at once.
pub const CHECKSUM_BLOCK_BYTES: u64 = 4096;

/// Returns the CRC-32 of each block of [`CHECKSUM_BLOCK_BYTES`] in a range of a file or block
/// device, bypassing the page cache if possible. Blocks the thread and holds the range in memory.
///
/// Bytes beyond the end of a file count as zeros, as they do for a guest in its last sector.
///
/// # Errors
/// The I/O error if the device cannot be opened or read.
pub fn block_checksums(device: &Path, bytes: Range<u64>) -> io::Result<Vec<u32>> {
    let file = DirectFile::open(device, File::options().read(true))?;
    let length = bytes.end.saturating_sub(bytes.start);
    let mut buffer = AlignedBuffer::new(length);
    let data = buffer.slice_mut(length);
    file.with_descriptor(&bytes, |file| read_until_end(file, data, bytes.start))?;
    Ok(data.chunks(CHECKSUM_BLOCK_BYTES as usize).map(crc32fast::hash).collect())
}

fn read_until_end(file: &File, mut data: &mut [u8], mut offset: u64) -> io::Result<()> {
    while !data.is_empty() {
        let n_bytes = file.read_at(data, offset)?;
        if n_bytes == 0 {
            break;
        }
        data = &mut data[n_bytes..];
        offset += n_bytes as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: u64 = CHECKSUM_BLOCK_BYTES;

    #[test]
    fn a_write_changes_only_the_checksum_of_its_block() {
        let disk = tempfile::NamedTempFile::new().expect("created");
        disk.as_file().set_len(4 * BLOCK).expect("there is enough space");
        let before = block_checksums(disk.path(), BLOCK..4 * BLOCK).expect("read");
        disk.as_file().write_all_at(&[1], 3 * BLOCK - 1).expect("written");
        let after = block_checksums(disk.path(), BLOCK..4 * BLOCK).expect("read");
        let changed: Vec<bool> = before.iter().zip(&after).map(|(old, new)| old != new).collect();
        assert_eq!(changed, [false, true, false]);
    }

    #[test]
    fn a_file_that_ends_within_a_sector_equals_its_padded_copy() {
        let [short, padded] = [BLOCK - 100, BLOCK].map(|length| {
            let disk = tempfile::NamedTempFile::new().expect("created");
            disk.as_file().write_all_at(b"data", 0).expect("written");
            disk.as_file().set_len(length).expect("there is enough space");
            block_checksums(disk.path(), 0..BLOCK).expect("read")
        });
        assert_eq!(short, padded);
    }
}
