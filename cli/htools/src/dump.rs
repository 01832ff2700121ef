//! Saves the cluster to a file (`-S`).

use std::path::{Path, PathBuf};

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_placement::description::Description;
use gantry_placement::text;

use crate::output::file_error;

/// Writes the cluster to `PATH.EXTENSION` if a path is given, and reports that on standard error.
/// `when` completes the message, for example "before balancing".
pub(super) fn save(
    ctx: &mut Context<'_>,
    path: Option<&Path>,
    extension: &str,
    when: &str,
    description: &Description,
) -> Result<(), CommandError> {
    let Some(path) = path else { return Ok(()) };
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{extension}"));
    let path = PathBuf::from(name);
    std::fs::write(&path, text::write(description))
        .map_err(|error| file_error("write", &path, error))?;
    let path = path.display();
    ctx.warn(&format!("The cluster state {when} has been written to file '{path}'"))
}
