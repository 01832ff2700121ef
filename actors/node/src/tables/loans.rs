//! The backups from which guests run during their restore.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use gantry_backup::Lender;
use gantry_model::ids::InstanceUuid;

/// They end with the daemon. The guest then waits until the job repeats its step.
#[derive(Default)]
pub(crate) struct Loans(Mutex<BTreeMap<InstanceUuid, Vec<Lender>>>);

impl Loans {
    pub(crate) fn all(&self) -> MutexGuard<'_, BTreeMap<InstanceUuid, Vec<Lender>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn end(&self, instance: InstanceUuid) {
        self.all().remove(&instance);
    }
}
