//! Checks the format that all usage and input errors share.
//!
//! An error has exactly one message line and the exit code of its error class. Ganeti's header
//! lines for that class and hints may surround the message.

use crate::harness::CommandOutput;

/// Prefixes of the lines that are the same for every error of a class.
const HEADERS: [&str; 6] = [
    "Failure: prerequisites not met for this operation:",
    "error type: ",
    "Failure: invalid tag(s) given:",
    "Aborting.",
    "Usage: ",
    "For more information, try '--help'.",
];

/// Prefixes of hint lines.
const HINTS: [&str; 3] = ["Hint: ", "  tip: ", "  [possible values: "];

/// The prefix and exit code of each error class that does not exit with 1.
const EXIT_CODES: [(&str, u8); 5] = [
    ("error: ", 2),
    ("Corrupt configuration file: ", 2),
    ("Failure: this host is not part of a cluster", 5),
    ("This is not the master node", 11),
    ("Warning: Queried for unknown fields ", 14),
];

/// Maximum length of a message: five lines on a terminal.
const MESSAGE_CHARS_MAX: usize = 450;

/// Prefix of filter errors. As in Ganeti, three more lines show the position and repeat the error.
const FILTER_ERROR_PREFIX: &str = "Error while parsing query filter: ";

/// Returns the error message. Fails if there is not exactly one, if it is too long, or if the exit
/// code does not match the error class.
pub(crate) fn error_message(output: &CommandOutput) -> Result<&str, String> {
    let is_message = |line: &&str| {
        let is_header_or_hint = HEADERS.iter().chain(&HINTS).any(|prefix| line.starts_with(prefix));
        !line.trim().is_empty() && !is_header_or_hint
    };
    let messages: Vec<&str> = output.stderr.lines().filter(is_message).collect();
    let message = match messages[..] {
        [message] => message,
        [message, _, _, _] if message.starts_with(FILTER_ERROR_PREFIX) => message,
        _ => return Err(format!("{} messages", messages.len())),
    };
    let first = output.stderr.lines().next().unwrap_or_default();
    let code = EXIT_CODES
        .iter()
        .find(|(prefix, _)| first.starts_with(prefix))
        .map_or(1, |(_, code)| *code);
    if output.code.0 != code {
        return Err(format!("exit code {} instead of {code}", output.code.0));
    }
    match message.chars().count() {
        0..=MESSAGE_CHARS_MAX => Ok(message),
        n_chars => Err(format!("{n_chars} characters")),
    }
}

/// Returns stderr without blank lines and the header lines of the error class.
pub(crate) fn without_headers(output: &CommandOutput) -> String {
    let is_specific = |line: &&str| !HEADERS.iter().any(|prefix| line.starts_with(prefix));
    let lines = output.stderr.lines().filter(|line| !line.is_empty()).filter(is_specific);
    lines.map(|line| format!("{line}\n")).collect()
}
