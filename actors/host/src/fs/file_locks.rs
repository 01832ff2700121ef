//! Byte-range file locks of the kind that QEMU takes (open file description locks).
//!
//! Closing the file releases its locks. Each function fails with the OS error, and blocks while a
//! file server does not respond.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::ops::Range;

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;

/// Maximum number of locks to list. It exceeds the number of nodes in any cluster.
const LOCKS_LISTED_MAX: usize = 4_096;

/// The range of offsets that this module locks or searches.
const LOCK_RANGE: Range<i64> = 0..1 << 32;

/// QEMU uses the bytes from 100 on.
const WRITER_BYTE: u32 = 0;

fn lock_request(kind: libc::c_int, bytes: &Range<i64>) -> libc::flock {
    libc::flock {
        l_type: kind as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: bytes.start,
        l_len: bytes.end - bytes.start,
        l_pid: 0,
    }
}

/// Takes a shared lock on one byte.
pub fn lock_byte_shared(file: &File, offset: u32) -> io::Result<()> {
    let offset = i64::from(offset);
    fcntl(file, FcntlArg::F_OFD_SETLK(&lock_request(libc::F_RDLCK, &(offset..offset + 1))))?;
    Ok(())
}

/// Shows other nodes that this one writes to a disk's file, until `file` is closed. A failover
/// waits for that as it does for QEMU's locks, so a daemon that was frozen cannot write under a
/// guest. Does nothing for a device, or on a file system without locks.
pub fn lock_for_writing(file: &File) -> io::Result<()> {
    if !file.metadata()?.is_file() {
        return Ok(());
    }
    let lacks_locks = |error: &io::Error| {
        matches!(error.raw_os_error(), Some(libc::ENOLCK | libc::EOPNOTSUPP | libc::ENOSYS))
    };
    match lock_byte_shared(file, WRITER_BYTE) {
        Err(error) if lacks_locks(&error) => Ok(()),
        locked => locked,
    }
}

/// The start offsets of other holders' locks, found with `F_OFD_GETLK` as QEMU does.
pub fn find_locked_bytes(file: &File) -> io::Result<BTreeSet<u32>> {
    let mut found = BTreeSet::new();
    let mut unsearched = Vec::from([LOCK_RANGE]);
    while let Some(bytes) = unsearched.pop().filter(|_| found.len() < LOCKS_LISTED_MAX) {
        let mut lock = lock_request(libc::F_WRLCK, &bytes);
        fcntl(file, FcntlArg::F_OFD_GETLK(&mut lock))?;
        if libc::c_int::from(lock.l_type) != libc::F_UNLCK && bytes.contains(&lock.l_start) {
            found.extend(u32::try_from(lock.l_start).ok());
            unsearched.extend(
                [bytes.start..lock.l_start, lock.l_start + 1..bytes.end]
                    .into_iter()
                    .filter(|rest| !rest.is_empty()),
            );
        }
    }
    Ok(found)
}

/// Whether no other holder has a lock. This tries to take an exclusive lock, because a mere query
/// misses shared locks on NFSv3. `file` must be open for writing.
pub fn is_unlocked(file: File) -> io::Result<bool> {
    match fcntl(&file, FcntlArg::F_OFD_SETLK(&lock_request(libc::F_WRLCK, &LOCK_RANGE))) {
        Ok(_) => Ok(true),
        Err(Errno::EAGAIN | Errno::EACCES) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_locks_are_seen_by_others_only() {
        let path = tempfile::NamedTempFile::new().expect("made");
        let open = || path.reopen().expect("opens");
        let holder = open();
        for offset in [0, 100, u32::MAX] {
            lock_byte_shared(&holder, offset).expect("locked");
        }
        assert_eq!(find_locked_bytes(&open()).expect("listed"), [0, 100, u32::MAX].into());
        assert!(!is_unlocked(open()).expect("asked"));
        assert!(is_unlocked(holder).expect("asked"));
    }
}
