//! What has happened, and what is happening.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Change, JobStatus, Time};

/// A change of the configuration, or an event of a guest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryEntry {
    pub time: Time,
    /// Such as `Stop instance web1` or `web1 has crashed`.
    pub title: String,
    pub job: Option<u64>,
    pub user: Option<String>,
    pub reason: Option<String>,
    pub changes: Vec<Change>,
}

/// The data of the server-sent event `job`: a job was submitted or has ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct JobEvent {
    pub time: Time,
    pub id: Option<u64>,
    pub status: JobStatus,
    pub summary: String,
    pub user: String,
    pub error: Option<String>,
}

/// The data of the server-sent events `instance`, `node`, `group`, `network` and `cluster`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ObjectEvent {
    pub time: Time,
    pub name: String,
    /// Such as `added`, `changed`, `removed`, `started`, `died` or `disconnected`.
    pub event: String,
    pub job: Option<u64>,
    /// Where a guest has started or stopped.
    pub node: Option<String>,
    pub changes: Vec<Change>,
}
