//! What an import does with each setting of its source.

use std::fmt;

use serde::Serialize;

/// What the guest finds of a setting after the import.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The instance has the same.
    Kept,
    /// The instance has something similar.
    Changed,
    /// The instance lacks it.
    Lost,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Kept => "kept",
            Self::Changed => "changed",
            Self::Lost => "lost",
        })
    }
}

/// One line of an import's plan. Its texts may contain control characters from the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Setting {
    /// The name in the source, such as `scsi0`, or a word such as `firmware`.
    pub name: String,
    /// Whether it is kept.
    pub outcome: Outcome,
    /// What the instance gets, or why it cannot have the same.
    pub detail: String,
}

/// The settings in the order in which they were read.
#[derive(Debug, Default)]
pub(crate) struct Settings(pub(crate) Vec<Setting>);

impl Settings {
    pub(crate) fn keep(&mut self, name: &str, detail: impl Into<String>) {
        self.add(name, Outcome::Kept, detail.into());
    }

    pub(crate) fn change(&mut self, name: &str, detail: impl Into<String>) {
        self.add(name, Outcome::Changed, detail.into());
    }

    pub(crate) fn lose(&mut self, name: &str, detail: impl Into<String>) {
        self.add(name, Outcome::Lost, detail.into());
    }

    fn add(&mut self, name: &str, outcome: Outcome, detail: String) {
        self.0.push(Setting { name: name.to_owned(), outcome, detail });
    }
}
