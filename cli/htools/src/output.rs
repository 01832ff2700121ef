//! Output and error helpers. The tools fail with a line that starts with `Error:` and exit code 1.

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};

/// An error in the format of Ganeti's htools.
pub(super) fn error(text: impl std::fmt::Display) -> CommandError {
    let sentence = Failure::Message(format!("Error: {text}"));
    CommandError::new(CommandErrorKind::Failed, sentence)
}

/// Fails if a tool that takes no positional arguments has received any.
pub(super) fn reject_arguments(arguments: &[String]) -> Result<(), CommandError> {
    match arguments {
        [] => Ok(()),
        _ => Err(error("This program doesn't take any arguments.")),
    }
}

/// An error for a file that could not be read or written.
pub(super) fn file_error(
    action: &'static str,
    path: &std::path::Path,
    source: std::io::Error,
) -> CommandError {
    let path = path.display().to_string();
    CommandError::new(CommandErrorKind::Failed, Failure::File { action, path, source })
}

/// Prints text unchanged, except with `--json`.
pub(super) fn print_text(ctx: &mut Context<'_>, text: &str) -> Result<(), CommandError> {
    if ctx.json() { Ok(()) } else { ctx.print(text) }
}

/// Prints one line, except with `--json`.
pub(super) fn print_line(ctx: &mut Context<'_>, line: &str) -> Result<(), CommandError> {
    if ctx.json() { Ok(()) } else { ctx.print_line(line) }
}
