//! The format of a recording. It is TOML, so that changes in a tool's output are readable in diffs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Recording {
    /// The versions of the kernel and of the Debian packages at the time of the recording.
    pub(crate) versions: BTreeMap<String, String>,
    /// The paths that the backend inspected before its first command.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) observed: Observations,
    #[serde(default, rename = "call")]
    pub(crate) calls: Vec<Call>,
    /// Files that the backend wrote for its tool, by path.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) files: BTreeMap<String, String>,
}

pub(crate) type Observations = BTreeMap<String, Observation>;

/// The state of a path when the backend inspected it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Observation {
    Exists(bool),
    Content(String),
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Call {
    /// The command line, preceded by the environment variables that differ from the defaults.
    pub(crate) command: String,
    /// Absent if the program does not exist.
    pub(crate) exit_code: Option<i32>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) stdout: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) stderr: String,
    /// The paths that the backend inspected after this command, if they were new or had changed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) observed: Observations,
}

impl Recording {
    /// Returns the state of `path` after the first `n_calls` commands.
    pub(crate) fn observation(&self, path: &str, n_calls: usize) -> Option<&Observation> {
        let newest_first = self.calls[..n_calls].iter().rev().map(|call| &call.observed);
        newest_first.chain([&self.observed]).find_map(|observed| observed.get(path))
    }

    pub(crate) fn observe(&mut self, path: String, observation: Observation) {
        if self.observation(&path, self.calls.len()) == Some(&observation) {
            return;
        }
        let latest = self.calls.last_mut().map_or(&mut self.observed, |call| &mut call.observed);
        latest.insert(path, observation);
    }
}
