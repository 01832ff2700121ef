//! Checks that this binary supports the state level of the log.
//!
//! Every entry and snapshot from the disk or from another member passes these checks before it is
//! used. The engine defines what each level contains, and [`crate::raft`] stops the replica.

use gantry_engine::state::Entry;
use gantry_model::levels::Levels;
use gantry_wire::{ErrorChain, Stored as _};

use crate::disk::DiskError;

/// This binary does not support the log's state level or one of its entries. The store stops rather
/// than guess, and can only be reopened by a binary that supports the level.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LevelError {
    /// The log was written by a newer release.
    #[error(
        "this program supports state levels up to {known}, the log is at {found}: upgrade this \
         node's gantry"
    )]
    TooNew {
        /// The level of the log.
        found: u32,
        /// The newest supported level.
        known: u32,
    },
    /// The log was written by an older release whose rules this binary no longer implements.
    #[error(
        "this program supports state levels {known} and higher, the log is at {found}: run this \
         node's previous gantry version until the level has risen"
    )]
    TooOld {
        /// The level of the log.
        found: u32,
        /// The oldest supported level.
        known: u32,
    },
    /// The log contains data from a newer release that this binary cannot decode.
    #[error(
        "this program supports state levels up to {known} and cannot read {what} ({detail}): \
         upgrade this node's gantry"
    )]
    Unreadable {
        /// The unreadable item, for example `log entry 17`.
        what: String,
        /// The newest supported level.
        known: u32,
        /// The codec's error message.
        detail: String,
    },
}

impl LevelError {
    /// Returns an error if `level` is not in `levels`. Level 0 is always accepted, because a state
    /// has no level before its first entry.
    pub(crate) fn check(level: u32, levels: Levels) -> Option<Self> {
        if level > levels.newest {
            Some(Self::TooNew { found: level, known: levels.newest })
        } else if level != 0 && level < levels.lowest {
            Some(Self::TooOld { found: level, known: levels.lowest })
        } else {
            None
        }
    }

    /// The level that a binary must support to get past this error.
    pub(crate) fn required_level(&self) -> u32 {
        match self {
            Self::TooNew { found, .. } | Self::TooOld { found, .. } => *found,
            Self::Unreadable { known, .. } => known + 1,
        }
    }
}

/// Decodes an entry whose bytes are known to be intact.
///
/// # Errors
/// `UnknownEntry` if the entry cannot be decoded or requires a level above `levels`.
pub(crate) fn decode_entry(index: u64, encoded: &[u8], levels: Levels) -> Result<Entry, DiskError> {
    let unknown = |detail: String| DiskError::UnknownEntry { index, detail };
    let entry = Entry::from_stored(encoded).map_err(|e| unknown(ErrorChain(&e).to_string()))?;
    let required = entry.command.level();
    if required > levels.newest {
        return Err(unknown(format!("{} requires state level {required}", entry.command.kind())));
    }
    Ok(entry)
}
