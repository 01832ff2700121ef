//! Extends the object locks of a repository.
//!
//! *Invariant: an object is locked for at least the lock period after it was last current.* So the
//! repository can be read as it was at any time in that period, even after a deletion.
//!
//! Extending each blob with each backup would take millions of requests. Time is therefore divided
//! into generations, and locks end one period after the end of the next generation. The first task
//! of a generation extends them all.

use gantry_model::config::backups::lock_renewal_days;
use gantry_model::rpc::progress::Activity;
use gantry_model::units::Timestamp;

use crate::error::{BackupError, io_error};
use crate::repository::{BACKUPS_DIR, KEYRING, OpenRepository};
use crate::store::{blob_directories, map_in_parallel};
use crate::{BackupOperation, Progress};

/// The object with the time until which all objects are locked.
const LOCK_MARKER: &str = "locked-until";

const DAY_US: u64 = 24 * 3600 * 1_000_000;

const OBJECTS_PER_STEP: usize = 256;

/// The times that a lock period of some days implies at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LockPeriod {
    /// Versions that were replaced or removed before this time are no longer needed.
    pub(crate) start: Timestamp,
    /// When the locks of current objects end.
    pub(crate) until: Timestamp,
}

impl LockPeriod {
    pub(crate) fn new(days: u32, now: Timestamp) -> Self {
        let period = u64::from(days) * DAY_US;
        let generation = u64::from(lock_renewal_days(days)) * DAY_US;
        Self {
            start: Timestamp(now.0.saturating_sub(period)),
            until: Timestamp((now.0 / generation + 2) * generation + period),
        }
    }
}

/// Whether a restore may need an object. The others only coordinate writers.
pub(crate) fn needs_lock(name: &str) -> bool {
    name.contains('/') || name.starts_with(KEYRING)
}

/// An extension in progress.
pub struct LockOperation {
    repository: OpenRepository,
    until: Timestamp,
    unlisted: Vec<String>,
    n_directories: usize,
    unlocked: Vec<String>,
}

impl LockOperation {
    /// Returns `None` if the repository has no lock period, or if its locks have been extended in
    /// this generation and `is_forced` is not set.
    ///
    /// # Errors
    /// [`BackupError::Io`] if the repository is unreachable, or its bucket has no object lock.
    pub fn new(repository: OpenRepository, is_forced: bool) -> Result<Option<Self>, BackupError> {
        let Some(lock) = repository.store.object_lock() else { return Ok(None) };
        let until = lock.until();
        match repository.read::<Timestamp>(LOCK_MARKER) {
            Ok(locked_until) if locked_until == until && !is_forced => return Ok(None),
            Err(error) if !error.is_data_loss() => return Err(error),
            _ => {}
        }
        lock.check_enabled().map_err(io_error("lock", "objects"))?;
        drop(lock);
        let unlisted: Vec<_> =
            blob_directories().chain([BACKUPS_DIR.to_owned(), String::new()]).collect();
        Ok(Some(Self {
            repository,
            until,
            n_directories: unlisted.len(),
            unlisted,
            unlocked: Vec::new(),
        }))
    }
}

impl BackupOperation for LockOperation {
    fn step(&mut self) -> Result<Progress, BackupError> {
        let store = &self.repository.store;
        if let Some(lock) = store.object_lock().filter(|_| !self.unlocked.is_empty()) {
            let next =
                self.unlocked.split_off(self.unlocked.len().saturating_sub(OBJECTS_PER_STEP));
            let extend = |name: String| lock.extend(&name).map_err(io_error("lock", &name));
            map_in_parallel(store.n_workers(), next.into_iter(), extend)?;
        } else if let Some(directory) = self.unlisted.pop() {
            let names = store.list(&directory, "").map_err(io_error("list", &directory))?;
            let files = names.into_iter().filter(|name| !name.ends_with('/'));
            let paths =
                files.map(|name| format!("{directory}/{name}").trim_start_matches('/').to_owned());
            self.unlocked = paths.filter(|name| needs_lock(name)).collect();
        } else {
            self.repository.write(LOCK_MARKER, &self.until)?;
            return Ok(Progress::Done(format!(
                "All backups are locked until {}",
                self.until.to_utc_text()
            )));
        }
        let n_done = self.n_directories - self.unlisted.len();
        Ok(Progress::running(Activity::RepositoryScan, n_done as u64, self.n_directories as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_covers_the_period_even_if_the_next_generation_is_extended_on_its_last_day() {
        for day in 1000..1016 {
            let until = LockPeriod::new(30, Timestamp(day * DAY_US)).until.0 / DAY_US;
            let end_of_next_generation = (day / 8 + 2) * 8;
            assert_eq!(until, end_of_next_generation + 30);
            assert!((day + 38..=day + 46).contains(&until));
        }
    }
}
