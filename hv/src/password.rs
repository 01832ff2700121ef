//! Reads the password file of a guest's display.

use std::path::Path;

use crate::error::{HvError, invalid};

/// The maximum size of a password file. A larger file was probably named by mistake.
const FILE_BYTES_MAX: u64 = 4_096;

/// Returns the first line of `file`, the value of the parameter `field`, as in Ganeti. Returns
/// `None` if `file` is "". An empty first line is rejected, because it would let everybody in.
pub(crate) fn read(field: &'static str, file: &str) -> Result<Option<String>, HvError> {
    if file.is_empty() {
        return Ok(None);
    }
    let path = Path::new(file);
    if !path.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.len() <= FILE_BYTES_MAX)
    {
        return Err(invalid(field, file, "a small file on this node"));
    }
    let text = std::fs::read_to_string(path);
    let text = text.map_err(|source| HvError::Io { attempt: "read", path: path.into(), source })?;
    match text.lines().next().filter(|line| !line.trim().is_empty()) {
        Some(password) => Ok(Some(password.to_owned())),
        None => {
            let accepted = "a file with a password in its first line, but this line is empty";
            Err(invalid(field, file, accepted))
        }
    }
}
