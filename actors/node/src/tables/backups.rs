//! Operations on backup repositories that are suspended between two calls.

use std::collections::BTreeMap;

use gantry_backup::BackupOperation;
use gantry_model::ids::InstanceUuid;
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

/// Keyed by instance, or by the operation's own ID if it has no instance. The value includes that
/// ID.
pub(crate) type SuspendedOperations = BTreeMap<Uuid, (Uuid, Box<dyn BackupOperation>)>;

/// The suspended operations. They are lost when the daemon stops.
#[derive(Default)]
pub(crate) struct BackupOperations(Mutex<SuspendedOperations>);

impl BackupOperations {
    /// Closes the disks that a lost job has left open.
    pub(crate) fn forget(&self, instance: InstanceUuid) {
        let _operation = self.lock().remove(&instance.0);
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, SuspendedOperations> {
        self.0.lock()
    }
}
