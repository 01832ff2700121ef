//! Per-device locks for blocking work.
//!
//! If a future is dropped, its blocking work continues on its thread, and the next caller waits for
//! it here. The locks are process-wide, because both the storage and `Content` access a device.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, PoisonError};

static PATHS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
static RELEASED: Condvar = Condvar::new();

/// An exclusive lock on a device, released on drop.
pub(crate) struct DeviceLock(PathBuf);

impl DeviceLock {
    /// Blocks the thread until the device is free, and locks it.
    pub(crate) fn acquire(path: &Path) -> Self {
        let paths = PATHS.lock().unwrap_or_else(PoisonError::into_inner);
        let free = RELEASED.wait_while(paths, |paths| paths.contains(path));
        free.unwrap_or_else(PoisonError::into_inner).insert(path.to_owned());
        Self(path.to_owned())
    }
}

impl Drop for DeviceLock {
    fn drop(&mut self) {
        PATHS.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.0);
        RELEASED.notify_all();
    }
}
