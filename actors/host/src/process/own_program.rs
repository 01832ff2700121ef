//! The file of this program, which an upgrade replaces while it runs.

use std::convert::Infallible;
use std::ffi::{CString, OsStr};
use std::io;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::PathBuf;

/// The path from which this process was started. Another version may be there by now.
///
/// # Errors
/// When /proc cannot be read.
pub fn own_program() -> io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    let replaced = path.as_os_str().as_bytes().strip_suffix(b" (deleted)");
    Ok(replaced.map_or_else(|| path.clone(), |it| OsStr::from_bytes(it).into()))
}

/// Replaces this process by the program that is now at [`own_program`], with the same arguments. It
/// keeps its number and its children, so a service manager notices nothing.
///
/// # Errors
/// When that program cannot be started.
pub fn start_again() -> io::Result<Infallible> {
    let program = CString::new(own_program()?.into_os_string().into_vec())?;
    let arguments = std::env::args_os().map(|argument| CString::new(argument.into_vec()));
    Ok(nix::unistd::execv(&program, &arguments.collect::<Result<Vec<_>, _>>()?)?)
}
