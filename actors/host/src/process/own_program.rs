//! Locates and re-executes this program, whose file an upgrade may replace while it runs.

use std::convert::Infallible;
use std::ffi::{CString, OsStr};
use std::io;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::PathBuf;

/// The path from which this process was started. It may hold another version by now.
///
/// # Errors
/// The OS error if /proc cannot be read.
pub fn own_program() -> io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    let replaced = path.as_os_str().as_bytes().strip_suffix(b" (deleted)");
    Ok(replaced.map_or_else(|| path.clone(), |original| OsStr::from_bytes(original).into()))
}

/// Executes the program that is now at [`own_program`], with the same arguments. The process keeps
/// its pid and its children, so a service manager does not notice.
///
/// # Errors
/// The error of execv(3), or of [`own_program`].
pub fn reexec() -> io::Result<Infallible> {
    let program = CString::new(own_program()?.into_os_string().into_vec())?;
    let arguments = std::env::args_os().map(|argument| CString::new(argument.into_vec()));
    let Err(error) = nix::unistd::execv(&program, &arguments.collect::<Result<Vec<_>, _>>()?);
    Err(error.into())
}
