//! NBD exports of the backups that guests run from during a live restore.

use std::collections::BTreeMap;

use gantry_backup::BackupNbdServer;
use gantry_model::ids::InstanceUuid;
use parking_lot::{Mutex, MutexGuard};

/// The exports are lost when the daemon stops. The guest then waits until the job repeats its step.
#[derive(Default)]
pub(crate) struct NbdExports(Mutex<BTreeMap<InstanceUuid, Vec<BackupNbdServer>>>);

impl NbdExports {
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<InstanceUuid, Vec<BackupNbdServer>>> {
        self.0.lock()
    }

    pub(crate) fn end(&self, instance: InstanceUuid) {
        self.lock().remove(&instance);
    }
}
