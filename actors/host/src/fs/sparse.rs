//! Sparse files: zeroing, skipping, reserving and cloning ranges without transferring their data.
//!
//! These functions block their thread and fail with the error of the underlying system call.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statfs::{FUSE_SUPER_MAGIC, fstatfs};
use nix::unistd::{Whence, lseek};

/// Makes a byte range of a file read as zeros. Its space stays allocated.
pub fn zero(file: &File, range: Range<u64>) -> io::Result<()> {
    let length = range.end.saturating_sub(range.start);
    if length == 0 {
        return Ok(());
    }
    let [start, size] = [range.start, length].map(i64::try_from);
    let too_large = |_| io::Error::from(io::ErrorKind::FileTooLarge);
    let start = start.map_err(too_large)?;
    let size = size.map_err(too_large)?;
    // Gluster reports success but leaves the data unchanged (findings/gluster-zero-range.sh).
    let zeroed = match fstatfs(file)?.filesystem_type() {
        FUSE_SUPER_MAGIC => Err(Errno::EOPNOTSUPP),
        _ => fallocate(file, FallocateFlags::FALLOC_FL_ZERO_RANGE, start, size),
    };
    match zeroed {
        Ok(()) => Ok(()),
        // Some file systems cannot zero a range, and block devices only zero whole sectors.
        Err(Errno::EOPNOTSUPP | Errno::ENOSYS | Errno::EINVAL) => {
            let mut file = file;
            file.seek(SeekFrom::Start(range.start))?;
            io::copy(&mut io::repeat(0).take(length), &mut file).map(|_| ())
        }
        Err(errno) => Err(errno.into()),
    }
}

/// The first data range at or after the byte offset `from`; `None` if only holes follow.
pub fn find_next_data(file: &File, from: u64) -> io::Result<Option<Range<u64>>> {
    let seek = |from: u64, whence| {
        let from = i64::try_from(from).map_err(|_| io::ErrorKind::FileTooLarge)?;
        let offset = lseek(file, from, whence).map_err(io::Error::from)?;
        u64::try_from(offset).map_err(io::Error::other)
    };
    match seek(from, Whence::SeekData) {
        Ok(start) => Ok(Some(start..seek(start, Whence::SeekHole)?)),
        Err(error) if error.raw_os_error() == Some(Errno::ENXIO as i32) => Ok(None),
        // A block device has no holes and rejects `SEEK_DATA`.
        Err(error) if error.raw_os_error() == Some(Errno::EINVAL as i32) => {
            Ok(Some(from..seek(0, Whence::SeekEnd)?).filter(|rest| !rest.is_empty()))
        }
        Err(error) => Err(error),
    }
}

/// Drops a flushed file from the page cache, so that the next read goes to the storage.
pub fn drop_cache(file: &File) -> io::Result<()> {
    let advice = nix::fcntl::PosixFadviseAdvice::POSIX_FADV_DONTNEED;
    Ok(nix::fcntl::posix_fadvise(file, 0, 0, advice)?)
}

/// Opens a file or device with `O_DIRECT`; `None` if its file system does not support that.
/// Offsets, lengths and buffers must be aligned to the block size.
pub fn open_direct(path: &std::path::Path, options: &OpenOptions) -> io::Result<Option<File>> {
    use std::os::unix::fs::OpenOptionsExt;
    match options.clone().custom_flags(nix::libc::O_DIRECT).open(path) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(None),
        opened => opened.map(Some),
    }
}

/// Allocates space for a byte range, if the file system supports that. The content is unchanged.
///
/// # Errors
/// The OS error, such as `StorageFull` if there is not enough free space.
pub fn reserve(file: &File, range: Range<u64>) -> io::Result<()> {
    let keep = rustix::fs::FallocateFlags::KEEP_SIZE;
    match rustix::fs::fallocate(file, keep, range.start, range.end - range.start) {
        Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Free space that images must leave on a file system, capped at 5% of its size. The cluster's log
/// may be on the same file system. A smaller reserve could be used up between two checks.
const RESERVE_BYTES: u64 = 1 << 30;

/// Fails if the file system of this file or directory is nearly full.
///
/// # Errors
/// `StorageFull` if less than the reserve is free, or the error of statvfs(3).
pub fn check_reserve(file: &File) -> io::Result<()> {
    let space = nix::sys::statvfs::fstatvfs(file)?;
    let reserve = RESERVE_BYTES.min(space.blocks().saturating_mul(space.fragment_size()) / 20);
    if space.blocks_available().saturating_mul(space.fragment_size()) >= reserve {
        return Ok(());
    }
    let text = format!("the file system has less than {} MiB left", reserve >> 20);
    Err(io::Error::new(io::ErrorKind::StorageFull, text))
}

/// Reflinks `source` into `target`, as XFS and Btrfs can. Returns false and changes nothing if the
/// file system does not support that, or if the files are on different file systems.
pub fn reflink(source: &File, target: &File) -> io::Result<bool> {
    use rustix::io::Errno;
    match rustix::fs::ioctl_ficlone(target, source) {
        Ok(()) => Ok(true),
        Err(Errno::OPNOTSUPP | Errno::XDEV | Errno::INVAL | Errno::NOTTY) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    #[test]
    fn zero_changes_only_its_range() {
        // One of these file systems may lack `FALLOC_FL_ZERO_RANGE`, which tests the fallback.
        for directory in [std::env::temp_dir(), "/dev/shm".into()] {
            let file = tempfile::tempfile_in(directory).expect("made");
            file.write_all_at(&[7; 20_000], 0).expect("written");
            zero(&file, 5_000..12_000).expect("done");
            let mut bytes = vec![1; 20_000];
            file.read_exact_at(&mut bytes, 0).expect("as long as before");
            let is_filled =
                |range: Range<usize>, value| bytes[range].iter().all(|byte| *byte == value);
            assert!(
                is_filled(0..5_000, 7)
                    && is_filled(5_000..12_000, 0)
                    && is_filled(12_000..20_000, 7)
            );
        }
    }

    #[test]
    fn next_data_skips_holes() {
        let file = tempfile::tempfile().expect("made");
        file.set_len(4 << 20).expect("has room");
        assert_eq!(find_next_data(&file, 0).expect("asked"), None);
        file.write_all_at(&[7; 4096], 2 << 20).expect("written");
        let data = find_next_data(&file, 0).expect("asked").expect("there is some");
        assert!(data.start > 0 && data.contains(&(2 << 20)) && data.end < 4 << 20, "{data:?}");
    }
}
