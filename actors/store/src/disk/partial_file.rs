//! The file that records whether the log is partial, that is, still being replicated to this node.
//!
//! A partial log has only a prefix of the committed entries. Its membership may be stale: it may
//! list this node as the only voter, or include former voters. A node that acted on it would lead
//! or elect a cluster that no longer exists. The node therefore neither votes nor campaigns, and is
//! not promoted to voter, until it has every entry that was committed when replication began. A log
//! that was bootstrapped on this node is complete from the start.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{Disk, DiskError};
use crate::forms::LogIdForm;

/// Name of the file, which contains one of the two values below.
const PARTIAL_FILE: &str = "partial";

const PARTIAL: &str = "yes";
const WHOLE: &str = "no";

/// Tracks whether the log is complete.
#[derive(Debug)]
pub(crate) struct PartialFile {
    disk: Arc<dyn Disk>,
    kept: Mutex<Kept>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kept {
    Whole,
    /// The log was complete, but lacks entries up to `until` that the node has already acted on.
    /// Either it is an older copy, or the entries were in flight when the node stopped.
    Behind {
        until: u64,
    },
    /// The log is being replicated. `until` is the entry it must reach, once a leader has told us.
    Partial {
        until: Option<LogIdForm>,
    },
}

impl PartialFile {
    /// Reads the file. The log is complete if the file does not exist.
    pub(crate) fn open(disk: Arc<dyn Disk>) -> Result<Self, DiskError> {
        let read = disk.read(PARTIAL_FILE).map_err(|e| DiskError::io("read", PARTIAL_FILE, e))?;
        let text = read.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let completeness = match text.as_deref().map(str::trim) {
            None | Some(WHOLE) => Kept::Whole,
            Some(PARTIAL) => Kept::Partial { until: None },
            Some(other) => {
                return Err(DiskError::corrupt("the file 'partial'", format!("{other:?}")));
            }
        };
        Ok(Self { disk, kept: Mutex::new(completeness) })
    }

    pub(crate) fn is_whole(&self) -> bool {
        *self.lock() == Kept::Whole
    }

    /// Records that the log lacks entries up to `until` that this node has already acted on.
    pub(crate) fn lacks(&self, until: u64) {
        let mut completeness = self.lock();
        if *completeness == Kept::Whole {
            *completeness = Kept::Behind { until };
        }
    }

    /// Whether this node may vote for a candidate whose log ends at `last`.
    pub(crate) fn may_elect(&self, last: Option<LogIdForm>) -> bool {
        match *self.lock() {
            Kept::Whole => true,
            Kept::Behind { until } => last.is_some_and(|last| last.index >= until),
            Kept::Partial { .. } => false,
        }
    }

    /// Durably marks the log as partial if it is still empty. `is_empty` is evaluated under the
    /// lock, because several messages may arrive concurrently. Blocks.
    pub(crate) fn begins(&self, is_empty: impl FnOnce() -> bool) -> Result<(), DiskError> {
        let mut completeness = self.lock();
        if *completeness != Kept::Whole || !is_empty() {
            return Ok(());
        }
        self.write(PARTIAL)?;
        *completeness = Kept::Partial { until: None };
        Ok(())
    }

    /// Sets the entry that a partial log must reach, from the commit index of the leader of `term`.
    /// The target is in the leader's own term, because everything that earlier leaders committed
    /// precedes this leader's first entry.
    pub(crate) fn hears(&self, term: u64, committed: Option<LogIdForm>) {
        if let (Kept::Partial { until: until @ None }, Some(committed)) =
            (&mut *self.lock(), committed)
        {
            *until = Some(LogIdForm { term, index: committed.index });
        }
    }

    /// Durably marks the log as complete if `last` reaches the target; returns whether it did.
    /// Blocks.
    pub(crate) fn reaches(&self, last: LogIdForm) -> Result<bool, DiskError> {
        let mut completeness = self.lock();
        let is_reached = match *completeness {
            Kept::Partial { until: Some(until) } => {
                last.term >= until.term && last.index >= until.index
            }
            Kept::Behind { until } => last.index >= until,
            Kept::Partial { until: None } | Kept::Whole => false,
        };
        if !is_reached {
            return Ok(false);
        }
        self.write(WHOLE)?;
        *completeness = Kept::Whole;
        Ok(true)
    }

    fn write(&self, value: &str) -> Result<(), DiskError> {
        let written = self.disk.replace(PARTIAL_FILE, format!("{value}\n").as_bytes());
        written.map_err(|e| DiskError::io("replace", PARTIAL_FILE, e))
    }

    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::FaultyDisk;

    fn at(term: u64, index: u64) -> LogIdForm {
        LogIdForm { term, index }
    }

    #[test]
    fn log_is_complete_once_it_has_everything_committed_at_the_start() {
        let disk: Arc<dyn Disk> = Arc::new(FaultyDisk::in_memory());
        let file = PartialFile::open(disk.clone()).expect("opens");
        assert!(file.is_whole());
        file.begins(|| true).expect("writes");
        assert!(!file.reaches(at(9, 900)).expect("no leader has said where it ends"));
        file.hears(3, None);
        file.hears(3, Some(at(2, 50)));
        file.hears(3, Some(at(3, 70)));
        // The leader's first entry is missing, and more entries may have been committed before it.
        assert!(!file.reaches(at(2, 60)).expect("is no error"));
        assert!(!file.reaches(at(3, 49)).expect("is no error"));
        assert!(!file.is_whole());
        assert!(file.reaches(at(3, 50)).expect("writes"));
        file.begins(|| false).expect("a late message");
        assert!(PartialFile::open(disk).expect("opens").is_whole());
    }

    #[test]
    fn log_that_is_behind_votes_only_for_candidates_with_the_missing_entries() {
        let file = PartialFile::open(Arc::new(FaultyDisk::in_memory())).expect("opens");
        assert!(file.may_elect(None));
        file.lacks(50);
        assert!(!file.is_whole());
        assert!(!file.may_elect(None) && !file.may_elect(Some(at(9, 49))));
        assert!(file.may_elect(Some(at(1, 50))));
        assert!(!file.reaches(at(9, 49)).expect("is no error"));
        assert!(file.reaches(at(1, 50)).expect("writes"));
        assert!(file.may_elect(None) && file.is_whole());
    }

    #[test]
    fn catch_up_target_is_forgotten_on_restart() {
        let disk: Arc<dyn Disk> = Arc::new(FaultyDisk::in_memory());
        let file = PartialFile::open(disk.clone()).expect("opens");
        file.begins(|| true).expect("writes");
        file.hears(1, Some(at(1, 5)));
        let file = PartialFile::open(disk.clone()).expect("opens");
        assert!(!file.reaches(at(1, 5)).expect("is no error"));
        disk.replace(PARTIAL_FILE, b"perhaps").expect("writes");
        assert!(matches!(PartialFile::open(disk), Err(DiskError::Corrupt { .. })));
    }
}
