//! Appends to `commands.log` in the state directory.
//!
//! All commands on this machine append to the same file, so each line is a single write, and the
//! command that finds the file full rotates it. The file is not synced: after a crash, the last
//! lines may be missing.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use gantry_daemon::StateDir;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};

/// Size at which the log is rotated, replacing the previous rotated file. A lower limit loses last
/// month's commands; a higher one fills the disk that holds the state.
pub(crate) const COMMAND_LOG_BYTES_MAX: u64 = 8 << 20;

/// Appends a line. Returns `false` without writing if this machine is not a node.
///
/// # Errors
/// Returns the I/O error if this user cannot write or rotate the file.
pub(crate) fn append(state_dir: &StateDir, line: &str) -> io::Result<bool> {
    if !state_dir.has_node() {
        return Ok(false);
    }
    let path = state_dir.command_log();
    let mut file = open(&path)?;
    if file.metadata()?.len() >= COMMAND_LOG_BYTES_MAX {
        file = rotate(file, &path)?;
    }
    file.write_all(line.as_bytes()).map(|()| true)
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

/// Rotates a full log, unless another command is doing so, and returns the file to append to.
fn rotate(full: File, path: &Path) -> io::Result<File> {
    let inode = full.metadata()?.ino();
    match Flock::lock(full, FlockArg::LockExclusiveNonblock) {
        // The inode differs if another command has already rotated the file.
        Ok(_locked) if std::fs::metadata(path)?.ino() == inode => {
            std::fs::rename(path, path.with_extension("log.1"))?;
            open(path)
        }
        Ok(_) => open(path),
        Err((full, Errno::EWOULDBLOCK)) => Ok(full),
        Err((_, errno)) => Err(errno.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state_dir_with_node() -> (tempfile::TempDir, StateDir) {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("node.json"), "{}").expect("written");
        let state_dir = StateDir::new(dir.path());
        (dir, state_dir)
    }

    #[test]
    fn nothing_is_written_without_a_cluster() {
        let dir = tempfile::tempdir().expect("a directory");
        assert!(!append(&StateDir::new(dir.path()), "a\n").expect("looked"));
        assert_eq!(std::fs::read_dir(dir.path()).expect("there").count(), 0);
    }

    // covers: C223
    #[test]
    fn lines_are_appended_and_only_the_owner_can_read_them() {
        let (_dir, state_dir) = state_dir_with_node();
        assert!(append(&state_dir, "a\n").expect("written"));
        assert!(append(&state_dir, "b\n").expect("written"));
        let path = state_dir.command_log();
        assert_eq!(std::fs::read_to_string(&path).expect("read"), "a\nb\n");
        assert_eq!(std::fs::metadata(&path).expect("there").mode() & 0o777, 0o600);
    }

    #[test]
    fn a_full_file_is_rotated_only_once() {
        let (_dir, state_dir) = state_dir_with_node();
        let path = state_dir.command_log();
        open(&path).and_then(|file| file.set_len(COMMAND_LOG_BYTES_MAX)).expect("made");
        // Two commands have both found the file full.
        let first = open(&path).expect("open");
        let second = open(&path).expect("open");
        rotate(first, &path).and_then(|mut file| file.write_all(b"a\n")).expect("moved");
        rotate(second, &path).and_then(|mut file| file.write_all(b"b\n")).expect("left");
        assert_eq!(std::fs::read_to_string(&path).expect("read"), "a\nb\n");
        let rotated_log = std::fs::metadata(path.with_extension("log.1")).expect("there");
        assert_eq!(rotated_log.len(), COMMAND_LOG_BYTES_MAX);
    }
}
