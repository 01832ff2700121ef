//! Recognizes the clap errors that Ganeti reports from the command and not from its option parser.
//!
//! Ganeti's option parser only checks the syntax of options, and exits with 2 on an error. The
//! command itself counts and parses positional arguments and key-value lists such as `0:size=1G`,
//! and exits with 1. clap does both jobs, so this module restores the distinction for
//! [`crate::app`].

use std::error::Error as _;
use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use clap::{ArgAction, Command};
use gantry_framework::error::text::{fault_text, wrong_input_text, wrong_name_text};
use gantry_framework::parse::{ParseError, ParseErrorClass};
use gantry_model::errors::{Fault, FaultCode};

/// Returns Ganeti's message if `error` is one that the command would report, or `None` if it is an
/// option syntax error.
pub(crate) fn argument_error(
    command: &Command,
    args: &[OsString],
    error: &Error,
) -> Option<String> {
    match error.kind() {
        ErrorKind::MissingRequiredArgument => {
            let Some(ContextValue::Strings(missing)) = error.get(ContextKind::InvalidArg) else {
                return None;
            };
            missing
                .iter()
                .all(|arg| is_positional(arg))
                .then(|| wrong_count_message(command, args, error))
        }
        ErrorKind::UnknownArgument => {
            let unknown = context_string(error, ContextKind::InvalidArg)?;
            is_positional(unknown).then(|| wrong_count_message(command, args, error))
        }
        ErrorKind::ValueValidation => {
            let arg = context_string(error, ContextKind::InvalidArg)?;
            if !is_positional(arg) {
                return option_value_error(selected_command(command, args), args, arg, error);
            }
            // A value that starts with a hyphen is an unknown option, unless it follows `--`.
            let has_separator = args.iter().any(|arg| arg == "--");
            let is_value = |value: &&str| has_separator || is_positional(value);
            let value = context_string(error, ContextKind::InvalidValue).filter(is_value)?;
            let cause = error.source();
            let details = match cause.and_then(|cause| cause.downcast_ref::<ParseError>()) {
                Some(ParseError { is_time: true, expected, .. }) => {
                    invalid_time_message(value, expected)
                }
                _ => {
                    let cause = cause.map_or_else(String::new, |cause| format!(": {cause}"));
                    format!("'{value}' is not a valid {arg}{cause}")
                }
            };
            Some(format!("{}\n", fault_text(&Fault::new(FaultCode::WrongInput, details))))
        }
        _ => None,
    }
}

/// Returns Ganeti's message for an invalid time specification.
fn invalid_time_message(value: &str, expected: &str) -> String {
    match value {
        "" => format!("Empty time specification passed, which is not {expected}"),
        "s" | "m" | "h" | "d" | "w" => {
            format!("Invalid time specification (only suffix passed): {value:?} is not {expected}")
        }
        _ => format!("Invalid time specification '{value}': it is not {expected}"),
    }
}

/// Returns the message for an option value that only the command rejects, such as a key-value list.
fn option_value_error(
    command: &Command,
    args: &[OsString],
    option: &str,
    error: &Error,
) -> Option<String> {
    let cause = error.source()?.downcast_ref::<ParseError>()?;
    let option = option_as_typed(command, args, option.split(' ').next().unwrap_or(option));
    let text = match cause.class {
        ParseErrorClass::Usage => return None,
        ParseErrorClass::DuplicateKey => wrong_name_text(&format!("{cause} in option {option}")),
        ParseErrorClass::UnknownKey => format!("Parameter Error: {cause}"),
        ParseErrorClass::Prerequisite => wrong_input_text(&format!("option {option}: {cause}")),
    };
    Some(format!("{text}\n"))
}

/// Returns the option as the user typed it: the long form if it is in `args`, else the short form.
fn option_as_typed(command: &Command, args: &[OsString], option: &str) -> String {
    let is_long = args.iter().any(|arg| arg.to_string_lossy().starts_with(option));
    let name = option.trim_start_matches('-');
    let letter = command.get_arguments().find(|arg| arg.get_long() == Some(name));
    match letter.and_then(clap::Arg::get_short) {
        Some(letter) if !is_long => format!("-{letter}"),
        _ => option.to_owned(),
    }
}

fn is_positional(shown: &str) -> bool {
    !shown.starts_with('-')
}

fn context_string(error: &Error, kind: ContextKind) -> Option<&str> {
    match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text),
        _ => None,
    }
}

fn wrong_count_message(command: &Command, args: &[OsString], error: &Error) -> String {
    let command = selected_command(command, args);
    let line = format!("Error: Command {} expects {}", command.get_name(), describe_arity(command));
    match error.get(ContextKind::Usage) {
        Some(ContextValue::StyledStr(usage)) => format!("{line}\n{usage}\n"),
        _ => format!("{line}\n"),
    }
}

/// Describes in Ganeti's words how many arguments the command takes. This assumes that a command
/// can get both too few and too many arguments only if their number is fixed.
fn describe_arity(command: &Command) -> String {
    let mut min = 0_usize;
    let mut max = Some(0_usize);
    for arg in command.get_positionals() {
        min += usize::from(arg.is_required_set());
        let is_repeated = matches!(arg.get_action(), ArgAction::Append);
        max = if is_repeated { None } else { max.map(|max| max + 1) };
    }
    match max {
        Some(0) => "no arguments".to_owned(),
        Some(max) if max == min => format!("{min} argument(s)"),
        Some(max) => format!("only {max} argument(s)"),
        // The argument may be required only in the absence of some option.
        None => format!("at least {} argument(s)", min.max(1)),
    }
}

/// Follows the subcommand names in `args` down from `root` and returns the command they select.
fn selected_command<'a>(root: &'a Command, args: &[OsString]) -> &'a Command {
    let mut command = root;
    let mut words = args.iter().skip(1).filter_map(|word| word.to_str());
    while let Some(word) = words.next() {
        if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
        } else if takes_value(root, word) {
            // Skip the option's value, even if it looks like a subcommand.
            words.next();
        }
        if !command.has_subcommands() {
            break;
        }
    }
    command
}

/// Whether `word` is a global option whose value is the next word.
fn takes_value(root: &Command, word: &str) -> bool {
    let Some(name) = word.strip_prefix("--") else { return false };
    let mut options = root.get_arguments();
    options.any(|arg| arg.get_long() == Some(name) && arg.get_action().takes_values())
}

#[cfg(test)]
mod tests {
    use gantry_framework::program::Program;

    use super::*;
    use crate::app::build_command;

    // covers: C200
    #[test]
    fn argument_count_is_described_as_in_ganeti() {
        let describe = |words: &str| {
            let args: Vec<OsString> = words.split(' ').map(OsString::from).collect();
            describe_arity(selected_command(&build_command(Program::Gantry), &args))
        };
        assert_eq!(describe("gantry instance add web1"), "1 argument(s)");
        assert_eq!(describe("gantry job info"), "at least 1 argument(s)");
        assert_eq!(describe("gantry cluster getmaster"), "no arguments");
        assert_eq!(describe("gantry --state-dir job instance remove"), "1 argument(s)");
    }
}
