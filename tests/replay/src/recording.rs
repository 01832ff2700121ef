//! The format of a recording: TOML, so that a change of a tool's output can be read in a diff.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Recording {
    /// Of the kernel and of the Debian packages that were recorded.
    pub(crate) versions: BTreeMap<String, String>,
    /// What the backend saw of the machine before its first command.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) observed: Observations,
    #[serde(default, rename = "call")]
    pub(crate) calls: Vec<Call>,
    /// Files that the backend wrote for its tool, by path.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) files: BTreeMap<String, String>,
}

pub(crate) type Observations = BTreeMap<String, Observation>;

/// What was found at a path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Observation {
    Exists(bool),
    Content(String),
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Call {
    /// As in a shell, with the variables that not every command gets.
    pub(crate) command: String,
    /// Absent if the program does not exist.
    pub(crate) exit_code: Option<i32>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) stdout: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) stderr: String,
    /// What the backend saw after this command, if it was new or had changed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) observed: Observations,
}

impl Recording {
    /// What was at a path after the first `n_calls` commands.
    pub(crate) fn observation(&self, path: &str, n_calls: usize) -> Option<&Observation> {
        let newest_first = self.calls[..n_calls].iter().rev().map(|call| &call.observed);
        newest_first.chain([&self.observed]).find_map(|observed| observed.get(path))
    }

    pub(crate) fn observe(&mut self, path: String, found: Observation) {
        if self.observation(&path, self.calls.len()) == Some(&found) {
            return;
        }
        let latest = self.calls.last_mut().map_or(&mut self.observed, |call| &mut call.observed);
        latest.insert(path, found);
    }
}
