//! The password of a guest's display.

use std::path::Path;

use crate::error::{HvError, invalid};

/// Anything larger is another file, named by mistake.
const FILE_BYTES_MAX: u64 = 4_096;

/// The first line of the file that the parameter `field` names, as in Ganeti; nothing if it names
/// none. An empty line is refused, because it would let everybody in.
pub(crate) fn read(field: &'static str, file: &str) -> Result<Option<String>, HvError> {
    if file.is_empty() {
        return Ok(None);
    }
    let path = Path::new(file);
    if !path.metadata().is_ok_and(|it| it.is_file() && it.len() <= FILE_BYTES_MAX) {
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
