//! Parsers for option values: sizes, durations, key=value lists, disks, NICs and filters.
//!
//! All parsers are pure functions from text to model types. Their errors name the invalid input and
//! what would be accepted.

pub mod address;
pub mod arguments;
pub mod device_change;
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
pub enum NoticedBy {
    /// Rejected by the option parser: prints the usage and exits with 2.
    OptionParser,
    /// A duplicate key in a list: prints `unknown/wrong parameter name` and exits with 1.
    Keys,
    /// An unknown key in a list: prints `Parameter Error` and exits with 1.
    Types,
    /// Rejected by the command itself: prints `prerequisites not met` and exits with 1.
    Command,
}

/// An invalid option value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.message())]
pub struct ParseError {
    /// The option or key that the value belongs to.
    pub what: String,
    /// The invalid input, truncated to 80 characters.
    pub given: String,
    /// Describes the valid values.
    pub expected: &'static str,
    pub noticed_by: NoticedBy,
    /// Whether a duration was expected. Ganeti has separate messages for durations.
    pub is_time: bool,
}

impl ParseError {
    pub fn new(subject: impl Into<String>, given: &str, expected: &'static str) -> Self {
        Self {
            what: subject.into(),
            given: given.chars().take(80).collect(),
            expected,
            noticed_by: NoticedBy::OptionParser,
            is_time: false,
        }
    }

    /// An error for an invalid duration.
    pub fn time(given: &str, expected: &'static str) -> Self {
        Self { is_time: true, ..Self::new("time", given, expected) }
    }

    /// An error for a key that appears twice in a list.
    pub fn duplicate(key: &str) -> Self {
        Self { noticed_by: NoticedBy::Keys, ..Self::new("key", key, "given only once") }
    }

    /// An error for an unknown key. `expected` lists the valid keys.
    pub fn unknown_key(subject: String, key: &str, expected: &'static str) -> Self {
        Self { noticed_by: NoticedBy::Types, ..Self::new(subject, key, expected) }
    }

    /// Reclassifies a usage error as a failed prerequisite. Errors about keys keep their class.
    #[must_use]
    pub fn in_command(self) -> Self {
        match self.noticed_by {
            NoticedBy::Keys | NoticedBy::Types => self,
            NoticedBy::OptionParser | NoticedBy::Command => {
                Self { noticed_by: NoticedBy::Command, ..self }
            }
        }
    }

    fn message(&self) -> String {
        let Self { what, given, expected, .. } = self;
        match self.noticed_by {
            NoticedBy::Keys => format!("Duplicate key '{given}'"),
            NoticedBy::Types => {
                format!("Unknown parameter '{given}' of {what}: known parameters are {expected}")
            }
            NoticedBy::OptionParser | NoticedBy::Command => {
                format!("{what}: {given:?} is not {expected}")
            }
        }
    }
}
