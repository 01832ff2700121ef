//! A shared place for something that a node has only while it is a Raft member.

use std::sync::Arc;

use parking_lot::RwLock;

/// An optional value that changes with the node's role. Clones refer to the same value.
#[derive(Clone)]
pub(crate) struct Slot<T>(Arc<RwLock<Option<T>>>);

impl<T: Clone> Slot<T> {
    pub(crate) fn new(value: Option<T>) -> Self {
        Self(Arc::new(RwLock::new(value)))
    }

    /// Returns the current value. Do not keep it, because it is useless after a demotion.
    pub(crate) fn get(&self) -> Option<T> {
        self.0.read().clone()
    }

    pub(crate) fn set(&self, value: Option<T>) {
        // Drop the old value after releasing the lock, because that may take long.
        let old = std::mem::replace(&mut *self.0.write(), value);
        drop(old);
    }
}
