//! The reasons why this node refuses a Raft request of another node.

use gantry_model::ids::NodeUuid;
use openraft::errors::{Fatal, RaftError};

use super::stopper::HaltReason;
use super::types::Config;
use crate::config::APPEND_ENTRIES_MAX;
use crate::disk::DiskError;
use crate::formats::WIRE_VERSION;

/// Why a request is not handled. The sender is told the message and its causes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("version {found} is not {WIRE_VERSION}")]
    WireVersion { found: u32 },
    #[error("this is node {this}, not {addressed}")]
    WrongNode { this: NodeUuid, addressed: NodeUuid },
    #[error("{0}")]
    Halted(HaltReason),
    #[error("the cluster was recovered without this node")]
    OlderGeneration,
    #[error("{0}")]
    GenerationNotSaved(DiskError),
    #[error("this Raft member does not have the whole log yet")]
    PartialLog,
    #[error("{n_entries} entries exceed {APPEND_ENTRIES_MAX}")]
    TooManyEntries { n_entries: usize },
    #[error(transparent)]
    SnapshotTooLarge(#[from] SnapshotTooLarge),
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The thread for blocking work has panicked or was shut down.
    #[error(transparent)]
    Blocking(std::io::Error),
    /// Not a source, because the library's messages already include their causes.
    #[error("{0}")]
    Raft(Box<RaftError<Config>>),
}

/// A snapshot, or one chunk of it, is larger than allowed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("a snapshot of {size_bytes} bytes in pieces of {chunk_bytes} exceeds the limits")]
pub(crate) struct SnapshotTooLarge {
    pub(super) size_bytes: u64,
    pub(super) chunk_bytes: usize,
}

impl From<RaftError<Config>> for RequestError {
    fn from(error: RaftError<Config>) -> Self {
        Self::Raft(Box::new(error))
    }
}

impl From<Fatal<Config>> for RequestError {
    fn from(error: Fatal<Config>) -> Self {
        Self::Raft(Box::new(RaftError::Fatal(error)))
    }
}
