//! Per-device locks for blocking work.
//!
//! If a future is dropped, its blocking work continues on its thread, and the next caller waits for
//! it here. The locks are process-wide, because both the storage and `Content` access a device.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use parking_lot::{Condvar, Mutex};

static LOCKED_PATHS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
static RELEASED: Condvar = Condvar::new();

/// An exclusive lock on a device, released on drop.
pub(crate) struct DeviceLock(PathBuf);

impl DeviceLock {
    /// Blocks the thread until the device is free, and locks it.
    pub(crate) fn acquire(path: &Path) -> Self {
        let mut paths = LOCKED_PATHS.lock();
        RELEASED.wait_while(&mut paths, |paths| paths.contains(path));
        paths.insert(path.to_owned());
        Self(path.to_owned())
    }
}

impl Drop for DeviceLock {
    fn drop(&mut self) {
        LOCKED_PATHS.lock().remove(&self.0);
        RELEASED.notify_all();
    }
}
