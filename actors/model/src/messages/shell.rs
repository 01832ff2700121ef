//! Messages that run commands on nodes and copy files to them, where Ganeti uses ssh.
//!
//! These are not jobs. They take no locks, and neither commands nor contents reach the cluster's
//! log in a form that readers could see. Only [`RunOnce`] may be repeated.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::errors::Fault;
use crate::rpc::calls::ProgramResult;
use crate::units::Millis;

/// Maximum size of a file chunk. Smaller ones cost round trips; larger ones delay other messages.
pub const FILE_CHUNK_BYTES: usize = 256 * 1024;

/// Runs a command line with `/bin/sh`, as the daemon's user, without input.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RunShell {
    pub command: String,
    /// The command is killed after this time.
    pub timeout: Millis,
}

/// Starts a command line that outlives the daemon, unless this run has been started before, and
/// returns its progress. The node remembers a run for a month, even across reboots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RunOnce {
    pub run: Uuid,
    /// `None` only queries the progress.
    pub shell: Option<RunShell>,
}

/// The answer to [`RunOnce`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RunProgress {
    pub state: RunState,
    /// Whether the machine has booted since the command was started.
    pub has_rebooted: bool,
}

/// The state of a command started by [`RunOnce`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum RunState {
    NotStarted,
    Running,
    /// Includes the tail of the output. The status is 124 after a timeout.
    Ended(ProgramResult),
    /// The command is gone without an exit status, for example because the machine went down.
    Interrupted,
}

/// Uploads a chunk of a file. After the last chunk, the file atomically replaces the existing one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PutFile {
    /// Absolute. Its directory must exist.
    pub path: String,
    /// The same in all chunks. A new transfer aborts an unfinished one to the same path.
    pub transfer: Uuid,
    /// The number of bytes in the earlier chunks.
    pub offset: u64,
    #[serde(with = "serde_bytes")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))]
    pub bytes: Vec<u8>,
    /// The permissions of the file. Set only in the last chunk.
    pub mode: Option<u32>,
}

super::messages! {
    RunShell = "node.run-shell", Operate, Result<ProgramResult, Fault>;
    RunOnce = "node.run-once", Operate, Result<RunProgress, Fault>;
    PutFile = "node.put-file", Operate, Result<(), Fault>;
}
