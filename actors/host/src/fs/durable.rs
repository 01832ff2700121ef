//! Crash-safe file operations.
//!
//! These functions block their thread: call them through [`Blocking`](crate::Blocking). Unless
//! noted otherwise, they fail with the error of the underlying system call.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, Flock, FlockArg};

use super::sparse::try_fallocate;

/// Replaces a file atomically: writes and flushes a temporary file, renames it, and flushes the
/// directory. Each path must have a single writer. The next call overwrites a temporary file that
/// a crash left behind.
///
/// # Errors
/// The OS error. If it occurs before the rename, the old content is intact.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = temporary_path(path)?;
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).open(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    rename(&temporary, path)
}

/// The path of the temporary file that [`write()`] uses for `path`.
///
/// # Errors
/// `InvalidInput` if the path has no file name.
pub fn temporary_path(path: &Path) -> io::Result<PathBuf> {
    let name = path
        .file_name()
        .ok_or_else(|| io::Error::new(ErrorKind::InvalidInput, "path has no file name"))?;
    let mut temporary = OsString::from(".");
    temporary.push(name);
    temporary.push(".new");
    Ok(path.with_file_name(temporary))
}

/// Renames a file or directory, and flushes the directories of the new and the old name.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    rename_and_flush(from, to, File::sync_all)
}

fn rename_and_flush(
    from: &Path,
    to: &Path,
    mut flush: impl FnMut(&File) -> io::Result<()>,
) -> io::Result<()> {
    // Open the old directory first: once it is empty, another thread may remove it.
    let is_moved = parent_of(from) != parent_of(to);
    let old_dir = is_moved.then(|| File::open(parent_of(from))).transpose()?;
    std::fs::rename(from, to)?;
    // The new name comes first, so that a crash in between cannot lose both names.
    flush(&File::open(parent_of(to))?)?;
    if let Some(old_dir) = old_dir {
        flush(&old_dir)?;
    }
    Ok(())
}

/// Removes a file, if it exists, and flushes the directory.
pub fn remove(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Ok(()) => sync_parent(path),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Removes a directory tree, if it exists, and flushes its parent.
pub fn remove_dir(path: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(path) {
        Ok(()) => sync_parent(path),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Creates a directory and any missing parents, and flushes the parent of each.
pub fn create_dir(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        create_dir(parent)?;
    }
    match std::fs::create_dir(path) {
        Ok(()) => sync_parent(path),
        Err(error) if error.kind() == ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
        Err(error) => Err(error),
    }
}

/// Flushes the directory that contains `path`.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent_of(path))?.sync_all()
}

fn parent_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    }
}

/// Allocates `bytes` for a file, so that a full disk is detected now and not when a guest writes.
/// Unwritten ranges read as zeros.
///
/// # Errors
/// The OS error; `StorageFull`, `FileTooLarge` or `QuotaExceeded` if there is not enough space.
pub fn preallocate(file: &mut File, bytes: u64) -> io::Result<()> {
    reserve(file, &[FallocateFlags::empty()], 0..bytes)
}

/// Allocates the holes of a file, if its file system can do that without writing to them.
///
/// # Errors
/// As for [`preallocate`].
pub fn reserve_holes(file: &mut File) -> io::Result<()> {
    let bytes = file.metadata()?.len();
    try_fallocate(file, FallocateFlags::empty(), 0..bytes).map(drop)
}

/// Grows a file to `bytes` and allocates the new range, which reads as zeros. On failure the file
/// keeps its old length. A file that is already long enough is only flushed.
///
/// # Errors
/// The OS error; `StorageFull`, `FileTooLarge` or `QuotaExceeded` if there is not enough space.
pub fn extend(file: &mut File, bytes: u64) -> io::Result<()> {
    let before = file.metadata()?.len();
    if bytes <= before {
        return file.sync_all();
    }
    // If possible, the length does not change until all space is allocated. NFS 4.2 can allocate,
    // but refuses `KEEP_SIZE`.
    let modes = [FallocateFlags::FALLOC_FL_KEEP_SIZE, FallocateFlags::empty()];
    let extended = reserve(file, &modes, before..bytes)
        .and_then(|()| file.set_len(bytes))
        .and_then(|()| file.sync_all());
    extended.inspect_err(|_| {
        // This also frees the space that was allocated past the end.
        if let Err(error) = file.set_len(before) {
            tracing::error!(%error, "a file that could not be extended may be longer than before");
        }
    })
}

/// Allocates a byte range at the end of a file, with the first of `modes` that is supported.
fn reserve(file: &mut File, modes: &[FallocateFlags], range: Range<u64>) -> io::Result<()> {
    for mode in modes {
        if try_fallocate(file, *mode, range.clone())? {
            return Ok(());
        }
    }
    // Some network file systems lack `fallocate`, so allocate by writing zeros.
    crate::BulkWriter::new(file).fill(range, io::repeat(0))
}

/// Reads a file; `None` if it does not exist.
pub fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// An exclusive flock(2) lock. It is released on drop, or by the kernel if the process dies.
#[derive(Debug)]
pub struct FileLock {
    _held: Flock<File>,
}

impl FileLock {
    /// The file is private, because anybody who may read it could hold the lock.
    fn open(path: &Path) -> io::Result<File> {
        OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)
    }

    /// Takes the lock, and waits for it if necessary.
    pub fn acquire(path: &Path) -> io::Result<Self> {
        let file = Self::open(path)?;
        let held = Flock::lock(file, FlockArg::LockExclusive)
            .map_err(|(_, errno)| io::Error::from(errno))?;
        Ok(Self { _held: held })
    }

    /// Takes the lock if it is free; returns `None` otherwise.
    pub fn try_acquire(path: &Path) -> io::Result<Option<Self>> {
        let file = Self::open(path)?;
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(held) => Ok(Some(Self { _held: held })),
            Err((_, Errno::EWOULDBLOCK)) => Ok(None),
            Err((_, errno)) => Err(errno.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn write_replaces_the_content_and_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("a");
        write(&path, b"one").expect("writes");
        write(&path, b"two").expect("writes");
        assert_eq!(read(&path).expect("reads").as_deref(), Some(b"two".as_slice()));
        assert_eq!(std::fs::read_dir(dir.path()).expect("lists").count(), 1);
    }

    #[test]
    fn a_failed_replacement_keeps_the_old_content() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("a");
        write(&path, b"one").expect("writes");
        // The temporary name is taken by a directory: the write cannot even begin.
        std::fs::create_dir(temporary_path(&path).expect("named")).expect("mkdir");
        write(&path, b"two").expect_err("the way is blocked");
        assert_eq!(read(&path).expect("reads").as_deref(), Some(b"one".as_slice()));
    }

    #[test]
    fn rename_flushes_each_directory_that_it_changes() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = |name: &str| dir.path().join(name);
        let inode = |name: &str| path(name).metadata().expect("exists").ino();
        let flushed_by = |from: &str, to: &str| {
            let mut inodes = Vec::new();
            let flush = |directory: &File| -> io::Result<()> {
                inodes.push(directory.metadata()?.ino());
                Ok(())
            };
            rename_and_flush(&path(from), &path(to), flush).expect("renames");
            inodes
        };
        create_dir(&path("old")).expect("made");
        create_dir(&path("new")).expect("made");
        write(&path("old/a"), b"one").expect("writes");
        assert_eq!(flushed_by("old/a", "old/b"), [inode("old")]);
        assert_eq!(flushed_by("old/b", "new/b"), [inode("new"), inode("old")]);
    }

    #[test]
    fn missing_file_reads_as_none_and_can_be_removed() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("a");
        assert_eq!(read(&path).expect("reads"), None);
        remove(&path).expect("removed");
    }

    #[test]
    fn create_dir_creates_parents_and_is_idempotent() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("a/b/c");
        create_dir(&path).expect("made");
        create_dir(&path).expect("made again");
        assert!(path.is_dir());
    }

    #[test]
    fn both_ways_of_preallocating_give_zeros_of_full_length() {
        let dir = tempfile::tempdir().expect("tempdir");
        for (name, allocate) in [
            ("a", preallocate as fn(&mut File, u64) -> io::Result<()>),
            ("b", |file, bytes| crate::BulkWriter::new(file).fill(0..bytes, io::repeat(0))),
        ] {
            let path = dir.path().join(name);
            let mut file = File::create(&path).expect("creates");
            allocate(&mut file, 70_000).expect("has room");
            assert_eq!(std::fs::read(&path).expect("reads"), vec![0; 70_000], "{name}");
        }
    }

    #[test]
    fn an_unsupported_mode_leads_to_the_next_one_and_then_to_zeros() {
        // Linux refuses this mode on every file system, because it lacks `KEEP_SIZE`.
        let unsupported = FallocateFlags::FALLOC_FL_PUNCH_HOLE;
        let keep_size = FallocateFlags::FALLOC_FL_KEEP_SIZE;
        let length_after = |modes: &[FallocateFlags]| {
            let mut file = tempfile::tempfile_in("/dev/shm").expect("creates");
            reserve(&mut file, modes, 0..70_000).expect("has room");
            let metadata = file.metadata().expect("exists");
            assert!(metadata.blocks() * 512 >= 70_000, "{modes:?}");
            metadata.len()
        };
        assert_eq!(length_after(&[unsupported, keep_size]), 0, "nothing was written");
        assert_eq!(length_after(&[unsupported]), 70_000);
    }

    #[test]
    fn a_length_beyond_all_file_systems_is_too_large() {
        let dir = tempfile::tempdir().expect("tempdir");
        let mut file = File::create(dir.path().join("a")).expect("creates");
        for allocate in [preallocate, extend] {
            let error = allocate(&mut file, u64::MAX).expect_err("too large");
            assert_eq!(error.kind(), ErrorKind::FileTooLarge);
        }
    }

    #[test]
    fn an_extended_file_keeps_its_content_and_never_becomes_shorter() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("a");
        std::fs::write(&path, b"content").expect("writes");
        let mut file = OpenOptions::new().write(true).open(&path).expect("opens");
        for bytes in [70_000, 70_000, 3] {
            extend(&mut file, bytes).expect("has room");
            let content = std::fs::read(&path).expect("reads");
            assert!(content.starts_with(b"content") && content[7..].iter().all(|byte| *byte == 0));
            assert_eq!(content.len(), 70_000);
        }
    }

    #[test]
    fn no_other_user_can_open_a_lock() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("lock");
        FileLock::acquire(&path).expect("free");
        assert_eq!(path.metadata().expect("exists").mode() & 0o077, 0);
    }

    #[test]
    fn lock_is_exclusive() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("lock");
        let held = FileLock::acquire(&path).expect("free");
        assert!(FileLock::try_acquire(&path).expect("asks").is_none());
        drop(held);
        assert!(FileLock::try_acquire(&path).expect("asks").is_some());
    }
}
