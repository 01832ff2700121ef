//! The file that records whether the log is partial, that is, still being replicated to this node.
//!
//! A partial log has only a prefix of the committed entries. Its membership may be stale: it may
//! list this node as the only voter, or include former voters. A node that acted on it would lead
//! or elect a cluster that no longer exists. The node therefore neither votes nor campaigns, and is
//! not promoted to voter, until it has every entry that was committed when replication began. A log
//! that was bootstrapped on this node is complete from the start.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::{Disk, DiskError};
use crate::formats::LogIdRepr;

/// Name of the file, which contains one of the two values below.
const PARTIAL_FILE: &str = "partial";

const PARTIAL: &str = "yes";
const COMPLETE: &str = "no";

/// Tracks whether the log is complete.
#[derive(Debug)]
pub(crate) struct PartialFile {
    disk: Arc<dyn Disk>,
    completeness: Mutex<Completeness>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Completeness {
    Complete,
    /// The log was complete, but lacks entries up to `until` that the node has already acted on.
    /// Either it is an older copy, or the entries were in flight when the node stopped.
    Behind {
        until: u64,
    },
    /// The log is being replicated. `until` is the entry it must reach, once a leader has told us.
    Partial {
        until: Option<LogIdRepr>,
    },
}

impl PartialFile {
    /// Reads the file. The log is complete if the file does not exist.
    pub(crate) fn open(disk: Arc<dyn Disk>) -> Result<Self, DiskError> {
        let read = disk.read(PARTIAL_FILE).map_err(|e| DiskError::io("read", PARTIAL_FILE, e))?;
        let text = read.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let completeness = match text.as_deref().map(str::trim) {
            None | Some(COMPLETE) => Completeness::Complete,
            Some(PARTIAL) => Completeness::Partial { until: None },
            Some(other) => {
                return Err(DiskError::corrupt("the file 'partial'", format!("{other:?}")));
            }
        };
        Ok(Self { disk, completeness: Mutex::new(completeness) })
    }

    pub(crate) fn is_complete(&self) -> bool {
        *self.lock() == Completeness::Complete
    }

    /// Records that the log lacks entries up to `until` that this node has already acted on.
    pub(crate) fn mark_behind(&self, until: u64) {
        let mut completeness = self.lock();
        if *completeness == Completeness::Complete {
            *completeness = Completeness::Behind { until };
        }
    }

    /// Whether this node may vote for a candidate whose log ends at `last`.
    pub(crate) fn may_vote_for(&self, last: Option<LogIdRepr>) -> bool {
        match *self.lock() {
            Completeness::Complete => true,
            Completeness::Behind { until } => last.is_some_and(|last| last.index >= until),
            Completeness::Partial { .. } => false,
        }
    }

    /// Durably marks the log as partial if it is still empty. `is_empty` is evaluated under the
    /// lock, because several messages may arrive concurrently. Blocks.
    pub(crate) fn mark_partial(&self, is_empty: impl FnOnce() -> bool) -> Result<(), DiskError> {
        let mut completeness = self.lock();
        if *completeness != Completeness::Complete || !is_empty() {
            return Ok(());
        }
        self.write(PARTIAL)?;
        *completeness = Completeness::Partial { until: None };
        Ok(())
    }

    /// Sets the entry that a partial log must reach, from the commit index of the leader of `term`.
    /// The target is in the leader's own term, because everything that earlier leaders committed
    /// precedes this leader's first entry.
    pub(crate) fn set_catch_up_target(&self, term: u64, committed: Option<LogIdRepr>) {
        if let (Completeness::Partial { until: until @ None }, Some(committed)) =
            (&mut *self.lock(), committed)
        {
            *until = Some(LogIdRepr { term, index: committed.index });
        }
    }

    /// Durably marks the log as complete if `last` reaches the target; returns whether it did.
    /// Blocks.
    pub(crate) fn complete_if_caught_up(&self, last: LogIdRepr) -> Result<bool, DiskError> {
        let mut completeness = self.lock();
        let is_reached = match *completeness {
            Completeness::Partial { until: Some(until) } => {
                last.term >= until.term && last.index >= until.index
            }
            Completeness::Behind { until } => last.index >= until,
            Completeness::Partial { until: None } | Completeness::Complete => false,
        };
        if !is_reached {
            return Ok(false);
        }
        self.write(COMPLETE)?;
        *completeness = Completeness::Complete;
        Ok(true)
    }

    fn write(&self, value: &str) -> Result<(), DiskError> {
        let written = self.disk.replace(PARTIAL_FILE, format!("{value}\n").as_bytes());
        written.map_err(|e| DiskError::io("replace", PARTIAL_FILE, e))
    }

    fn lock(&self) -> MutexGuard<'_, Completeness> {
        self.completeness.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::FaultyDisk;

    fn log_id(term: u64, index: u64) -> LogIdRepr {
        LogIdRepr { term, index }
    }

    #[test]
    fn log_is_complete_once_it_has_everything_committed_at_the_start() {
        let disk: Arc<dyn Disk> = Arc::new(FaultyDisk::in_memory());
        let file = PartialFile::open(disk.clone()).expect("opens");
        assert!(file.is_complete());
        file.mark_partial(|| true).expect("writes");
        assert!(
            !file.complete_if_caught_up(log_id(9, 900)).expect("no leader has said where it ends")
        );
        file.set_catch_up_target(3, None);
        file.set_catch_up_target(3, Some(log_id(2, 50)));
        file.set_catch_up_target(3, Some(log_id(3, 70)));
        // The leader's first entry is missing, and more entries may have been committed before it.
        assert!(!file.complete_if_caught_up(log_id(2, 60)).expect("is no error"));
        assert!(!file.complete_if_caught_up(log_id(3, 49)).expect("is no error"));
        assert!(!file.is_complete());
        assert!(file.complete_if_caught_up(log_id(3, 50)).expect("writes"));
        file.mark_partial(|| false).expect("a late message");
        assert!(PartialFile::open(disk).expect("opens").is_complete());
    }

    #[test]
    fn log_that_is_behind_votes_only_for_candidates_with_the_missing_entries() {
        let file = PartialFile::open(Arc::new(FaultyDisk::in_memory())).expect("opens");
        assert!(file.may_vote_for(None));
        file.mark_behind(50);
        assert!(!file.is_complete());
        assert!(!file.may_vote_for(None) && !file.may_vote_for(Some(log_id(9, 49))));
        assert!(file.may_vote_for(Some(log_id(1, 50))));
        assert!(!file.complete_if_caught_up(log_id(9, 49)).expect("is no error"));
        assert!(file.complete_if_caught_up(log_id(1, 50)).expect("writes"));
        assert!(file.may_vote_for(None) && file.is_complete());
    }

    #[test]
    fn catch_up_target_is_forgotten_on_restart() {
        let disk: Arc<dyn Disk> = Arc::new(FaultyDisk::in_memory());
        let file = PartialFile::open(disk.clone()).expect("opens");
        file.mark_partial(|| true).expect("writes");
        file.set_catch_up_target(1, Some(log_id(1, 5)));
        let file = PartialFile::open(disk.clone()).expect("opens");
        assert!(!file.complete_if_caught_up(log_id(1, 5)).expect("is no error"));
        disk.replace(PARTIAL_FILE, b"perhaps").expect("writes");
        assert!(matches!(PartialFile::open(disk), Err(DiskError::Corrupt { .. })));
    }
}
