//! Stopping a replica permanently.
//!
//! A replica that has diverged or receives an unsupported entry stops applying, voting, serving and
//! proposing. It writes a marker file that also prevents the next start. The state comparison and
//! the request handlers use this module. The state machine instead halts the log directly and stops
//! Raft by returning an error.

use std::sync::Arc;

use gantry_model::ids::NodeUuid;
use gantry_model::levels::Levels;
use tokio::sync::watch;

use super::context::NodeContext;
use super::log_store::LogShared;
use super::types::Raft;
use crate::disk::generation_file::GenerationFile;
use crate::disk::level_file::LevelFile;
use crate::disk::partial_file::PartialFile;
use crate::disk::{DIVERGED_FILE, Disk, DiskError, OUTDATED_FILE};
use crate::leadership::Leadership;
use crate::level::LevelError;

/// Why a store has stopped permanently although its disk works.
#[derive(Clone, Debug)]
pub(crate) enum HaltReason {
    /// The state has diverged from that of the other members.
    Diverged(Arc<str>),
    /// This binary does not support the state level of the log.
    Level(LevelError),
    /// The cluster was recovered without this node. The daemon sets the log aside on restart.
    Outdated { by: NodeUuid },
    /// The other members have lost entries that were committed here. No marker file is written,
    /// because the conflict is detected again after a restart unless it has been resolved.
    Ahead {
        /// The index at which their log differs.
        entry: u64,
        committed: u64,
    },
}

impl std::fmt::Display for HaltReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Diverged(reason) => f.write_str(reason),
            Self::Level(error) => error.fmt(f),
            Self::Outdated { by } => write!(
                f,
                "node {by} reports that the cluster was recovered without this node; the master \
                 will add this node back without a vote"
            ),
            Self::Ahead { entry, committed } => write!(
                f,
                "the other nodes have a different entry {entry}, although entries up to \
                 {committed} were committed: they have lost a part of the log. To keep this \
                 node's log, stop the others and run `gantry state recover` here; to discard it, \
                 add this node again with `gantry node add --readd`"
            ),
        }
    }
}

/// The handles needed to stop a replica.
pub(crate) struct Stopper {
    pub(crate) raft: Raft,
    pub(crate) log: Arc<LogShared>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) level_file: Arc<LevelFile>,
    pub(crate) generation: Arc<GenerationFile>,
    pub(crate) partial: Arc<PartialFile>,
    pub(crate) levels: Levels,
    pub(crate) context: Arc<NodeContext>,
    pub(crate) leadership: Arc<watch::Sender<Leadership>>,
}

impl Stopper {
    /// Whether this node has a complete log, which it needs to take part in elections.
    pub(crate) fn may_vote(&self) -> bool {
        self.log.is_initialised() && self.partial.is_complete()
    }

    /// Halts the log, records the reason on disk and shuts Raft down.
    pub(crate) async fn stop(&self, halt: HaltReason) {
        self.log.halt(halt.clone());
        let disk = self.disk.clone();
        let level_file = self.level_file.clone();
        let write_marker = move || match halt {
            HaltReason::Diverged(reason) => disk
                .replace(DIVERGED_FILE, reason.as_bytes())
                .map_err(|e| DiskError::io("replace", DIVERGED_FILE, e)),
            HaltReason::Level(error) => level_file.raise_to(error.required_level()),
            HaltReason::Outdated { by } => disk
                .replace(OUTDATED_FILE, by.to_string().as_bytes())
                .map_err(|e| DiskError::io("replace", OUTDATED_FILE, e)),
            HaltReason::Ahead { .. } => Ok(()),
        };
        match self.context.run_blocking(write_marker).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::error!(%error, "could not record the reason for stopping on disk");
            }
            Err(error) => {
                tracing::error!(%error, "could not record the reason for stopping on disk");
            }
        }
        if let Err(error) = self.raft.shutdown().await {
            tracing::error!(%error, "raft stopped with an error");
        }
        self.leadership.send_replace(Leadership::Stopped);
    }

    /// Stops the replica if `error` is due to an unsupported state level, and returns that cause.
    pub(crate) async fn stop_if_unsupported(&self, error: &DiskError) -> Option<LevelError> {
        let unknown = error.to_level_error(self.levels)?;
        self.stop(HaltReason::Level(unknown.clone())).await;
        Some(unknown)
    }
}
