//! Writes and removes the files of an installation.
//!
//! Files are replaced atomically, and are world-readable regardless of the umask.

use std::fs::{File, Permissions};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use nix::unistd::{AccessFlags, access};

use crate::installation::contents::Content;

/// The mode of programs and directories.
const EXECUTABLE_MODE: u32 = 0o755;

/// The mode of all other files.
const READABLE_MODE: u32 = 0o644;

/// Returns a closure for `map_err` that turns an I/O error into a `Failure::File`.
pub(crate) fn file_error<'a>(
    action: &'static str,
    path: &'a Path,
) -> impl FnOnce(std::io::Error) -> CommandError + 'a {
    move |source| {
        let is_denied = source.kind() == ErrorKind::PermissionDenied;
        let path = path.display().to_string();
        let error = Failure::File { action, path, source };
        let error = CommandError::new(CommandErrorKind::Failed, error);
        if is_denied {
            error.hint("run it as root, or choose a directory of yours with --prefix")
        } else {
            error
        }
    }
}

/// Checks that files can be created in a directory, or that the directory can be created.
///
/// # Errors
/// Returns `Failure::File` if the nearest existing ancestor is not a writable directory.
pub(crate) fn check_writable(dir: &Path) -> Result<(), CommandError> {
    let existing = dir.ancestors().find(|dir| dir.symlink_metadata().is_ok()).unwrap_or(dir);
    let writable = if existing.is_dir() {
        access(existing, AccessFlags::W_OK | AccessFlags::X_OK).map_err(Into::into)
    } else {
        Err(ErrorKind::NotADirectory.into())
    };
    writable.map_err(file_error("write to the directory", existing))
}

/// Creates a directory and its parents.
///
/// # Errors
/// Returns `Failure::File` if the directory cannot be created or its mode cannot be set.
pub(crate) fn create_dir(dir: &Path) -> Result<(), CommandError> {
    std::fs::create_dir_all(dir)
        .and_then(|()| std::fs::set_permissions(dir, Permissions::from_mode(EXECUTABLE_MODE)))
        .map_err(file_error("create the directory", dir))
}

/// Writes a file atomically, replacing any existing file. `program` is the source of
/// [`Content::Program`].
///
/// # Errors
/// Returns `Failure::File` if `program` cannot be read or the file cannot be written.
pub(crate) fn write_atomically(
    path: &Path,
    content: &Content,
    program: &Path,
) -> Result<(), CommandError> {
    let mut name = std::ffi::OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    name.push(".new");
    let temporary = path.with_file_name(name);
    // An interrupted attempt may have left this file behind.
    remove(&temporary)?;
    let written = match content {
        Content::Link(target) => symlink(target, &temporary),
        Content::Text(text) => write_new(&temporary, READABLE_MODE, |file| file.write_all(text)),
        Content::Program => {
            let mut source = File::open(program).map_err(file_error("read", program))?;
            write_new(&temporary, EXECUTABLE_MODE, |file| {
                std::io::copy(&mut source, file).map(drop)
            })
        }
    };
    written.and_then(|()| std::fs::rename(&temporary, path)).map_err(|error| {
        // The first error is the one that matters.
        drop(std::fs::remove_file(&temporary));
        file_error("write", path)(error)
    })
}

fn write_new(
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

/// Removes a file if it exists.
///
/// # Errors
/// Returns `Failure::File` if the file exists and cannot be removed.
pub(crate) fn remove(path: &Path) -> Result<(), CommandError> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(file_error("remove", path)),
    }
}

/// Removes a directory if it exists and is empty.
///
/// # Errors
/// Returns `Failure::File` if an empty directory cannot be removed.
pub(crate) fn remove_empty_dir(dir: &Path) -> Result<(), CommandError> {
    match std::fs::remove_dir(dir) {
        Err(error)
            if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::DirectoryNotEmpty) =>
        {
            Ok(())
        }
        removed => removed.map_err(file_error("remove", dir)),
    }
}
