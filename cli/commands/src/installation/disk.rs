//! Writing the files of an installation: each is complete or absent, even while it is replaced, and
//! everyone may read it, whatever the umask.

use std::fs::{File, Permissions};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use nix::unistd::{AccessFlags, access};

use crate::installation::contents::Content;

/// Programs and directories.
const EXECUTABLE: u32 = 0o755;

/// Everything else.
const READABLE: u32 = 0o644;

/// The error of an action on a file.
pub(crate) fn failed<'a>(
    action: &'static str,
    path: &'a Path,
) -> impl FnOnce(std::io::Error) -> CommandError + 'a {
    move |source| {
        let hint = match source.kind() {
            ErrorKind::PermissionDenied => {
                Some("run it as root, or choose a directory of yours with --prefix")
            }
            _ => None,
        };
        let path = path.display().to_string();
        let error = Failure::File { action, path, source };
        let error = CommandError::new(CommandErrorKind::Failed, error);
        hint.into_iter().fold(error, CommandError::hint)
    }
}

/// Checks that files can be created in a directory, or that the directory can be created.
///
/// # Errors
/// When they cannot.
pub(crate) fn check_writable(dir: &Path) -> Result<(), CommandError> {
    let existing = dir.ancestors().find(|dir| dir.symlink_metadata().is_ok()).unwrap_or(dir);
    let writable = if existing.is_dir() {
        access(existing, AccessFlags::W_OK | AccessFlags::X_OK).map_err(Into::into)
    } else {
        Err(ErrorKind::NotADirectory.into())
    };
    writable.map_err(failed("write to the directory", existing))
}

/// Creates a directory.
///
/// # Errors
/// When it cannot be created.
pub(crate) fn create_dir(dir: &Path) -> Result<(), CommandError> {
    std::fs::create_dir_all(dir)
        .and_then(|()| std::fs::set_permissions(dir, Permissions::from_mode(EXECUTABLE)))
        .map_err(failed("create the directory", dir))
}

/// Writes a file, in place of whatever has its name. `program` is the source of
/// [`Content::Program`].
///
/// # Errors
/// When it cannot be written.
pub(crate) fn put(path: &Path, content: &Content, program: &Path) -> Result<(), CommandError> {
    let mut name = std::ffi::OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    name.push(".new");
    let new = path.with_file_name(name);
    // Left by an attempt that was interrupted.
    remove(&new)?;
    let written = match content {
        Content::Link(target) => symlink(target, &new),
        Content::Text(text) => write(&new, READABLE, |file| file.write_all(text)),
        Content::Program => {
            let mut source = File::open(program).map_err(failed("read", program))?;
            write(&new, EXECUTABLE, |file| std::io::copy(&mut source, file).map(drop))
        }
    };
    written.and_then(|()| std::fs::rename(&new, path)).map_err(|error| {
        // The first error is the one that matters.
        drop(std::fs::remove_file(&new));
        failed("write", path)(error)
    })
}

fn write(
    path: &Path,
    mode: u32,
    fill: impl FnOnce(&mut File) -> std::io::Result<()>,
) -> std::io::Result<()> {
    let mut file = File::create_new(path)?;
    fill(&mut file)?;
    file.set_permissions(Permissions::from_mode(mode))?;
    // Otherwise a power failure could leave a node with an empty program.
    file.sync_all()
}

/// Removes a file; it may be gone already.
///
/// # Errors
/// When it cannot be removed.
pub(crate) fn remove(path: &Path) -> Result<(), CommandError> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(failed("remove", path)),
    }
}

/// Removes a directory, unless something is in it.
///
/// # Errors
/// When it cannot be removed although it is empty.
pub(crate) fn remove_empty_dir(dir: &Path) -> Result<(), CommandError> {
    match std::fs::remove_dir(dir) {
        Err(error)
            if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::DirectoryNotEmpty) =>
        {
            Ok(())
        }
        removed => removed.map_err(failed("remove", dir)),
    }
}
