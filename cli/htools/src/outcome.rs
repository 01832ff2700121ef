//! How these tools fail: a line that begins with `Error:`, and exit code 1.

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};

/// An error in the words of the originals.
pub(super) fn error(text: impl std::fmt::Display) -> CommandError {
    let sentence = Failure::Sentence(format!("Error: {text}"));
    CommandError::new(CommandErrorKind::Failed, sentence)
}

/// Refuses arguments where there are none.
pub(super) fn no_arguments(arguments: &[String]) -> Result<(), CommandError> {
    match arguments {
        [] => Ok(()),
        _ => Err(error("This program doesn't take any arguments.")),
    }
}

/// A file that could not be written or read.
pub(super) fn file_error(
    action: &'static str,
    path: &std::path::Path,
    source: std::io::Error,
) -> CommandError {
    let path = path.display().to_string();
    CommandError::new(CommandErrorKind::Failed, Failure::File { action, path, source })
}

/// Lines of the result. A document has them in another form.
pub(super) fn show(ctx: &mut Context<'_>, text: &str) -> Result<(), CommandError> {
    if ctx.json() { Ok(()) } else { ctx.print(text) }
}

/// One line of the result.
pub(super) fn say(ctx: &mut Context<'_>, line: &str) -> Result<(), CommandError> {
    if ctx.json() { Ok(()) } else { ctx.say(line) }
}
