//! Locks that make a restarted actor wait until the work from before its restart has ended.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_host::stall::WorkLock;
use parking_lot::Mutex;

/// One lock for each key. Only one actor uses the table. Its factory keeps a clone, because threads
/// that hold a lock continue when the actor is restarted.
#[derive(Clone)]
pub(crate) struct WorkLocks<Key>(Arc<Mutex<BTreeMap<Key, WorkLock>>>);

impl<Key: Ord> WorkLocks<Key> {
    pub(crate) fn new() -> Self {
        Self(Arc::default())
    }

    /// Returns the lock for `key`, and forgets the locks that nothing uses.
    pub(crate) fn get(&self, key: Key) -> WorkLock {
        let mut locks = self.0.lock();
        locks.retain(|_, lock| lock.is_in_use());
        locks.entry(key).or_default().clone()
    }
}
