//! Errors of the store.

use std::path::PathBuf;
use std::time::Duration;

use gantry_engine::state::LevelTooLow;
use gantry_model::errors::Fault;
use gantry_model::ids::{NodeUuid, Revision};
use gantry_model::levels::Levels;

use crate::config::ENTRY_BYTES_MAX;
use crate::disk::DiskError;
use crate::level::LevelError;

/// Why a store cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The store's files are unreadable or corrupt.
    #[error("cannot open the store in {}", dir.display())]
    Disk {
        dir: PathBuf,
        #[source]
        source: DiskError,
    },
    /// The Raft timeouts are inconsistent.
    #[error("raft timing is not usable: {reason}")]
    Timing {
        /// Which rule is broken.
        reason: String,
    },
    /// The state has diverged from that of the other members.
    #[error(
        "the state in {} differs from that on the other nodes ({reason}); add the node again with \
         `gantry node add --readd` to give it their state",
        dir.display()
    )]
    Diverged {
        dir: PathBuf,
        /// The entry and the nodes at which the difference was detected.
        reason: String,
    },
    /// The log had not been fully replicated to this node yet.
    #[error("the log in {} contains only the beginning of the cluster's log", dir.display())]
    Partial { dir: PathBuf },
    /// The only voter has acted on entries that its log does not have.
    #[error(
        "the log in {} is an older copy: it ends at entry {last}, but this node has already acted \
         on entry {known}",
        dir.display()
    )]
    StaleLog { dir: PathBuf, last: Revision, known: Revision },
    /// This binary does not support the state level of the log.
    #[error("cannot use the log in {}", dir.display())]
    Level {
        dir: PathBuf,
        #[source]
        source: LevelError,
    },
    /// The thread of the store could not be started.
    #[error("cannot start the thread {name}")]
    Thread {
        name: &'static str,
        #[source]
        source: std::io::Error,
    },
    /// Raft rejected the stored data or stopped during startup.
    #[error("raft did not start in {}: {reason}", dir.display())]
    Raft { dir: PathBuf, reason: String },
}

/// Why a store operation other than a proposal failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The store has already been bootstrapped.
    #[error("the store already holds a cluster")]
    AlreadyInitialised,
    /// The state machine rejected the command.
    #[error("refused by the state")]
    Refused(#[source] Fault),
    /// Proposing failed.
    #[error("cannot propose {what}")]
    Propose {
        what: &'static str,
        #[source]
        source: ProposeError,
    },
    /// This node is not the leader.
    #[error("this node is not the leader")]
    NotLeader {
        /// The current leader, if known.
        leader: Option<NodeUuid>,
    },
    /// A leader could not confirm that it still leads.
    #[error("no quorum confirmed the leader")]
    NoQuorum,
    /// The operation timed out.
    #[error("{what} did not end within {deadline:?}")]
    Timeout { what: &'static str, deadline: Duration },
    /// The revision was not reached in time.
    #[error("revision {wanted} was not reached, the state is at {reached}")]
    Behind { wanted: Revision, reached: Revision },
    /// Raft rejected the membership change.
    #[error("cannot change the voters: {reason}")]
    Membership { reason: String },
    /// The node cannot become a voter or the leader at present.
    #[error("node {node} cannot lead: {reason}")]
    NotEligible { node: NodeUuid, reason: &'static str },
    /// The history could not be read.
    #[error("cannot read the history")]
    History(#[source] DiskError),
    /// The store has stopped.
    #[error("the store has stopped")]
    Stopped,
    /// The store has stopped because its state has diverged from that of the other members.
    #[error("the store has stopped, its state is wrong: {reason}")]
    Diverged {
        /// The entry and the nodes at which the difference was detected.
        reason: String,
    },
    /// The store has stopped because this binary does not support the state level of the log.
    #[error("the store has stopped")]
    Level(#[source] LevelError),
    /// The node cannot become a member, because it does not support the current state level.
    #[error(
        "node {node} cannot hold the log: its program {}, the log is at state level {level}; \
         upgrade gantry on that node and try again",
        knows.map_or_else(
            || "does not report which state levels it supports".to_owned(),
            |levels| format!("supports state levels {levels}")
        )
    )]
    MemberLevel {
        node: NodeUuid,
        /// The levels that the node supports, or `None` if it did not answer.
        knows: Option<Levels>,
        level: u32,
    },
    /// The store has stopped because its disk failed.
    #[error("the store has stopped, its disk failed: {reason}")]
    Storage {
        /// The disk error with its causes.
        reason: String,
    },
}

/// Why a proposal failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Not proposed: this node is not the leader.
    #[error("this node is not the leader")]
    NotLeader {
        /// The current leader, if known.
        leader: Option<NodeUuid>,
    },
    /// Not proposed: the entry exceeds the size limit.
    #[error("an entry of {bytes} bytes exceeds the limit of {ENTRY_BYTES_MAX}")]
    TooLarge {
        /// The size of the encoded entry.
        bytes: usize,
    },
    /// Not proposed: the command cannot be encoded.
    #[error("the command cannot be encoded: {reason}")]
    NotEncodable {
        /// The codec's error message.
        reason: String,
    },
    /// Not proposed: the current state level does not allow the command.
    #[error("the state does not permit it yet")]
    NotPermitted(#[source] LevelTooLow),
    /// Outcome unknown: the entry was accepted but not committed in time.
    #[error("not committed within {deadline:?}, outcome unknown")]
    Timeout { deadline: Duration },
    /// Outcome unknown: another leader took over while the entry was in flight.
    #[error("the leader changed meanwhile, outcome unknown")]
    LeaderChanged {
        /// The new leader, if known.
        leader: Option<NodeUuid>,
    },
    /// Outcome unknown: the store stopped before or while the entry was in flight.
    #[error("the store has stopped, outcome unknown")]
    Stopped,
    /// Outcome unknown: this node's state has diverged from that of the other members.
    #[error("the store has stopped, its state is wrong: {reason}")]
    Diverged {
        /// The entry and the nodes at which the difference was detected.
        reason: String,
    },
    /// Outcome unknown: this binary does not support the state level of the log.
    #[error("the store has stopped")]
    Level(#[source] LevelError),
    /// Outcome unknown: the disk failed. The store accepts no proposals until it is reopened.
    #[error("the store has stopped, its disk failed: {reason}")]
    Storage {
        /// The disk error with its causes.
        reason: String,
    },
}

impl ProposeError {
    /// Whether it is certain that nothing was proposed.
    #[must_use]
    pub fn had_no_effect(&self) -> bool {
        match self {
            Self::NotLeader { .. }
            | Self::TooLarge { .. }
            | Self::NotEncodable { .. }
            | Self::NotPermitted(_) => true,
            Self::Timeout { .. }
            | Self::LeaderChanged { .. }
            | Self::Stopped
            | Self::Diverged { .. }
            | Self::Level(_)
            | Self::Storage { .. } => false,
        }
    }
}
