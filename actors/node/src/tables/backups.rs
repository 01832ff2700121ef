//! Work on repositories of backups between two of its calls.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use gantry_backup::Work;
use gantry_model::ids::InstanceUuid;
use uuid::Uuid;

/// By instance, or by its own id if it has none; with the id of the work.
pub(crate) type Resting = BTreeMap<Uuid, (Uuid, Box<dyn Work>)>;

/// They end with the daemon.
#[derive(Default)]
pub(crate) struct BackupWorks(Mutex<Resting>);

impl BackupWorks {
    /// Closes the disks that a lost job has left open.
    pub(crate) fn forget(&self, instance: InstanceUuid) {
        let _lost = self.all().remove(&instance.0);
    }

    pub(crate) fn all(&self) -> MutexGuard<'_, Resting> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
