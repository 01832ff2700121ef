//! Checks the format that all usage and input errors share.
//!
//! An error has exactly one message line and the exit code of its error class. Ganeti's header
//! lines for that class and hints may surround the message.

use crate::harness::Ran;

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
const HELP: [&str; 3] = ["Hint: ", "  tip: ", "  [possible values: "];

/// The prefix and exit code of each error class that does not exit with 1.
const CODES: [(&str, u8); 5] = [
    ("error: ", 2),
    ("Corrupt configuration file: ", 2),
    ("Failure: this host is not part of a cluster", 5),
    ("This is not the master node", 11),
    ("Warning: Queried for unknown fields ", 14),
];

/// Maximum length of a message: five lines on a terminal.
const SENTENCE_CHARS_MAX: usize = 400;

/// Prefix of filter errors. As in Ganeti, three more lines show the position and repeat the error.
const FILTER: &str = "Error while parsing query filter: ";

/// Returns the error message. Fails if there is not exactly one, if it is too long, or if the exit
/// code does not match the error class.
pub(crate) fn sentence(ran: &Ran) -> Result<&str, String> {
    let is_sentence = |line: &&str| {
        let around = HEADERS.iter().chain(&HELP).any(|start| line.starts_with(start));
        !line.trim().is_empty() && !around
    };
    let sentences: Vec<&str> = ran.stderr.lines().filter(is_sentence).collect();
    let sentence = match sentences[..] {
        [sentence] => sentence,
        [sentence, _, _, _] if sentence.starts_with(FILTER) => sentence,
        _ => return Err(format!("{} sentences", sentences.len())),
    };
    let first = ran.stderr.lines().next().unwrap_or_default();
    let code =
        CODES.iter().find(|(start, _)| first.starts_with(start)).map_or(1, |(_, code)| *code);
    if ran.code.0 != code {
        return Err(format!("exit code {} in place of {code}", ran.code.0));
    }
    match sentence.chars().count() {
        0..=SENTENCE_CHARS_MAX => Ok(sentence),
        n_chars => Err(format!("{n_chars} characters")),
    }
}

/// Returns stderr without blank lines and the header lines of the error class.
pub(crate) fn without_headers(ran: &Ran) -> String {
    let is_own = |line: &&str| !HEADERS.iter().any(|start| line.starts_with(start));
    let lines = ran.stderr.lines().filter(|line| !line.is_empty()).filter(is_own);
    lines.map(|line| format!("{line}\n")).collect()
}
