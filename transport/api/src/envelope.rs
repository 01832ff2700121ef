//! Lists and errors, which all resources share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An object in Ganeti's format, such as an opcode.
pub type Object = serde_json::Map<String, serde_json::Value>;

/// Values by name, as on the command line. In a change, the value `default` removes one.
pub type Parameters = std::collections::BTreeMap<String, String>;

/// A list that is short enough to need no pages.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}List")]
pub struct List<T> {
    pub items: Vec<T>,
}

/// A part of a list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}Page")]
pub struct Page<T> {
    pub items: Vec<T>,
    /// The number of items on all pages.
    pub total: usize,
    /// Pass it as `after` to get the next page. It is null on the last one.
    pub next: Option<String>,
}

/// Why a request was refused (RFC 9457).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// The HTTP status.
    pub status: u16,
    /// The name of that status.
    pub title: String,
    /// For programs, such as `wrong_input`. It is Ganeti's error code where one exists.
    pub code: String,
    /// For people.
    pub detail: String,
    /// The JSON pointer to the wrong field of the body, such as `/disks/0/size_mib`.
    pub pointer: Option<String>,
}
