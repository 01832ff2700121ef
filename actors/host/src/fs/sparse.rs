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

/// Calls fallocate(2). Returns false if the file system does not support this mode; it may still
/// support others.
pub(super) fn try_fallocate(
    file: &File,
    mode: FallocateFlags,
    range: Range<u64>,
) -> io::Result<bool> {
    let signed =
        |n: u64| i64::try_from(n).map_err(|_| io::Error::from(io::ErrorKind::FileTooLarge));
    let start = signed(range.start)?;
    match fallocate(file, mode, start, signed(range.end)? - start) {
        Ok(()) => Ok(true),
        Err(Errno::EOPNOTSUPP | Errno::ENOSYS) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

/// Makes a byte range of a file read as zeros. Its space is allocated afterwards.
pub fn zero(mut file: &File, range: Range<u64>) -> io::Result<()> {
    if range.is_empty() {
        return Ok(());
    }
    match zero_without_writing(file, range.clone()) {
        Ok(true) => return Ok(()),
        Ok(false) => {}
        // Block devices only zero whole sectors.
        Err(error) if error.raw_os_error() == Some(Errno::EINVAL as i32) => {}
        Err(error) => return Err(error),
    }
    file.seek(SeekFrom::Start(range.start))?;
    io::copy(&mut io::repeat(0).take(range.end - range.start), &mut file).map(|_| ())
}

/// Returns false if the zeros have to be written.
fn zero_without_writing(file: &File, range: Range<u64>) -> io::Result<bool> {
    // Gluster reports success but leaves the data unchanged (findings/gluster-zero-range.sh).
    if fstatfs(file)?.filesystem_type() == FUSE_SUPER_MAGIC {
        return Ok(false);
    }
    if try_fallocate(file, FallocateFlags::FALLOC_FL_ZERO_RANGE, range.clone())? {
        return Ok(true);
    }
    // NFS 4.2 and tmpfs cannot zero a range, but they can punch a hole and allocate it again.
    let punch = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    Ok(file.metadata()?.is_file()
        && try_fallocate(file, punch, range.clone())?
        && try_fallocate(file, FallocateFlags::empty(), range)?)
}

/// The first data range at or after the byte offset `from`; `None` if only holes follow.
pub fn find_next_data(file: &File, from: u64) -> io::Result<Option<Range<u64>>> {
    let seek = |from: u64, whence| {
        let from = i64::try_from(from).map_err(|_| io::ErrorKind::FileTooLarge)?;
        let offset = lseek(file, from, whence).map_err(io::Error::from)?;
        u64::try_from(offset).map_err(io::Error::other)
    };
    let is_unsupported = |error: &io::Error| {
        matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::EINVAL | Errno::EOPNOTSUPP))
    };
    match seek(from, Whence::SeekData) {
        Ok(start) => Ok(Some(start..seek(start, Whence::SeekHole)?)),
        Err(error) if error.raw_os_error() == Some(Errno::ENXIO as i32) => Ok(None),
        // A block device rejects `SEEK_DATA`, and so does a file in a sharded Gluster volume.
        Err(error) if is_unsupported(&error) => {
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

/// Starts reading a byte range into the page cache, so that scattered reads overlap. This is only a
/// hint: the read itself reports any error.
pub fn prefetch(file: &File, range: Range<u64>) {
    let advice = nix::fcntl::PosixFadviseAdvice::POSIX_FADV_WILLNEED;
    let [offset, length] = [range.start, range.end - range.start].map(u64::cast_signed);
    let _only_a_hint = nix::fcntl::posix_fadvise(file, offset, length, advice);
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

/// Allocates space for a byte range, if the file system supports that. The content and the length
/// are unchanged, and whatever lies beyond the end of the file is ignored.
///
/// # Errors
/// The OS error, such as `StorageFull` if there is not enough free space.
pub fn reserve(file: &File, range: Range<u64>) -> io::Result<()> {
    // NFS 4.2 refuses `KEEP_SIZE`, which is not needed inside the file.
    let inside = range.start..range.end.min(file.metadata()?.len());
    if !inside.is_empty() {
        try_fallocate(file, FallocateFlags::empty(), inside)?;
    }
    Ok(())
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
    let text = format!("the file system is nearly full, and {} MiB must stay free", reserve >> 20);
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
    use std::os::unix::fs::{FileExt, MetadataExt};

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
    fn a_file_system_without_zero_range_is_zeroed_without_writing_and_stays_allocated() {
        let file = tempfile::tempfile_in("/dev/shm").expect("made");
        file.write_all_at(&[7; 8192], 0).expect("written");
        assert!(zero_without_writing(&file, 0..1 << 20).expect("done"));
        let mut bytes = vec![1; 1 << 20];
        file.read_exact_at(&mut bytes, 0).expect("as long as the range");
        assert!(bytes.iter().all(|byte| *byte == 0));
        assert!(file.metadata().expect("exists").blocks() * 512 >= 1 << 20);
    }

    #[test]
    fn reserve_allocates_holes_and_keeps_the_length() {
        let file = tempfile::tempfile_in("/dev/shm").expect("made");
        file.set_len(1 << 20).expect("has room");
        reserve(&file, 0..2 << 20).expect("has room");
        reserve(&file, 3 << 20..4 << 20).expect("ignored");
        let metadata = file.metadata().expect("exists");
        assert_eq!(metadata.len(), 1 << 20);
        assert!(metadata.blocks() * 512 >= 1 << 20);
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
