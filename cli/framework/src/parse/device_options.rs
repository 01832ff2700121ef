//! The keys of `--net` and `--disk`, from their declaration: lists, help and errors.

use gantry_model::opcodes::{DeviceOption, DeviceOptionError};

use super::ParseError;

/// Builds the long help of an option: `introduction`, and a paragraph for each key.
#[must_use]
pub fn keys_help(introduction: &str, options: &[DeviceOption]) -> String {
    let mut paragraphs = vec![introduction.to_owned()];
    for DeviceOption { key, expected, help } in options {
        paragraphs.push(format!("{key}={} Values: {expected}.", help.replace('`', "")));
    }
    paragraphs.join("\n\n")
}

/// Converts the error of `set_option`. `subject` is the device, such as `interface 0`.
pub(super) fn option_error(
    error: DeviceOptionError,
    subject: &str,
    (key, value): (&str, &str),
    keys: &[&str],
) -> ParseError {
    match error {
        DeviceOptionError::UnknownKey => {
            ParseError::unknown_key(subject.to_owned(), key, &keys.join(", "))
        }
        DeviceOptionError::InvalidValue { expected } => {
            let kind = subject.split(' ').next().unwrap_or(subject);
            ParseError::new(format!("{kind} {key}"), value, expected)
        }
    }
}
