//! What administrators do on nodes where Ganeti uses ssh: run commands and copy files.
//!
//! These are not jobs. They take no locks, and neither commands nor contents reach the cluster's
//! log, where readers could see them. Only [`RunOnce`] may be repeated.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::errors::Fault;
use crate::rpc::calls::Ran;
use crate::units::Millis;

/// Most bytes of a file in one message. Lower costs round trips, higher delays other messages.
pub const FILE_PIECE_BYTES: usize = 256 * 1024;

/// Runs a command line with `/bin/sh`, as the daemon's user, without input.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunShell {
    pub command: String,
    /// After this time it is killed.
    pub timeout: Millis,
}

/// Starts a command line that outlives the daemon, unless this run has been started before, and
/// asks how far it is. The node remembers a run for a month, also across reboots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunOnce {
    pub run: Uuid,
    /// `None` only asks.
    pub shell: Option<RunShell>,
}

/// What has become of a [`RunOnce`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunProgress {
    pub state: RunState,
    /// Whether the machine has booted since the command was started.
    pub has_rebooted: bool,
}

/// How far a command is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RunState {
    NotStarted,
    Running,
    /// With the end of its output. The status is 124 if its time ran out.
    Ended(Ran),
    /// It is gone without an exit status, for example because the machine went down.
    Interrupted,
}

/// A piece of a file. The file replaces the present one in one step, after its last piece.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutFile {
    /// Absolute. Its directory must exist.
    pub path: String,
    /// The same in all pieces. A new transfer ends an unfinished one to the same path.
    pub transfer: Uuid,
    /// Bytes in the earlier pieces.
    pub offset: u64,
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
    /// In the last piece: the permissions of the file.
    pub mode: Option<u32>,
}

super::messages! {
    RunShell = "node.run-shell", Operate, Result<Ran, Fault>;
    RunOnce = "node.run-once", Operate, Result<RunProgress, Fault>;
    PutFile = "node.put-file", Operate, Result<(), Fault>;
}
