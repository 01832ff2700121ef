//! Parsers for option values: sizes, durations, key=value lists, disks, NICs and filters.
//!
//! All parsers are pure functions from text to model types. Their errors name the invalid input and
//! what would be accepted.

pub mod address;
pub mod arguments;
pub mod device_change;
pub mod device_options;
pub mod disk;
pub mod duration;
pub mod filter;
pub mod keyval;
pub mod nic;
pub mod node_pair;
pub mod number;
pub mod params;
pub mod size;
pub mod template;
pub mod words;

/// The class that Ganeti gives an invalid value, which determines the exit code and message prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParseErrorClass {
    /// Rejected by the option parser: prints the usage and exits with 2.
    Usage,
    /// A duplicate key in a list: prints `unknown/wrong parameter name` and exits with 1.
    DuplicateKey,
    /// An unknown key in a list: prints `Parameter Error` and exits with 1.
    UnknownKey,
    /// Rejected by the command itself: prints `prerequisites not met` and exits with 1.
    Prerequisite,
}

/// An invalid option value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.message())]
pub struct ParseError {
    /// The option or key that the value belongs to.
    pub subject: String,
    /// The invalid input, truncated to 80 characters.
    pub given: String,
    /// Describes the valid values.
    pub expected: String,
    pub class: ParseErrorClass,
    /// Whether a duration was expected. Ganeti has separate messages for durations.
    pub is_time: bool,
}

impl ParseError {
    pub fn new(subject: impl Into<String>, given: &str, expected: &str) -> Self {
        Self {
            subject: subject.into(),
            given: given.chars().take(80).collect(),
            expected: expected.to_owned(),
            class: ParseErrorClass::Usage,
            is_time: false,
        }
    }

    /// An error for an invalid duration.
    pub fn time(given: &str, expected: &str) -> Self {
        Self { is_time: true, ..Self::new("time", given, expected) }
    }

    /// An error for a key that appears twice in a list.
    pub fn duplicate(key: &str) -> Self {
        Self { class: ParseErrorClass::DuplicateKey, ..Self::new("key", key, "given only once") }
    }

    /// An error for an unknown key. `expected` lists the valid keys.
    pub fn unknown_key(subject: String, key: &str, expected: &str) -> Self {
        Self { class: ParseErrorClass::UnknownKey, ..Self::new(subject, key, expected) }
    }

    /// Reclassifies a usage error as a failed prerequisite. Errors about keys keep their class.
    #[must_use]
    pub fn into_prerequisite(self) -> Self {
        match self.class {
            ParseErrorClass::DuplicateKey | ParseErrorClass::UnknownKey => self,
            ParseErrorClass::Usage | ParseErrorClass::Prerequisite => {
                Self { class: ParseErrorClass::Prerequisite, ..self }
            }
        }
    }

    fn message(&self) -> String {
        let Self { subject: what, given, expected, .. } = self;
        match self.class {
            ParseErrorClass::DuplicateKey => format!("Duplicate key '{given}'"),
            ParseErrorClass::UnknownKey => {
                format!("Unknown parameter '{given}' of {what}: known parameters are {expected}")
            }
            ParseErrorClass::Usage | ParseErrorClass::Prerequisite => {
                format!("{what}: {given:?} is not {expected}")
            }
        }
    }
}
