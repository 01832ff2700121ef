//! The lock under which one node at a time changes the metadata of the volume groups on a SAN.
//!
//! It never expires. A node that is frozen in the middle of an LVM command can write the metadata
//! at any later time, so the lock passes on only when its holder releases it or is known to be off.

use serde::{Deserialize, Serialize};

use crate::names::NodeName;

/// One node's part of the lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SanLock {
    pub is_held: bool,
    /// Counts the changes. A request names the version that it expects, so that one that arrives
    /// late neither releases the lock under a later command nor takes it for nobody.
    pub version: u64,
}

impl SanLock {
    #[must_use]
    pub fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// The next version.
    #[must_use]
    pub fn changed_to(self, is_held: bool) -> Self {
        Self { is_held, version: self.version + 1 }
    }

    /// Takes the lock from a node that can no longer write.
    pub fn revoke(&mut self) {
        if self.is_held {
            *self = self.changed_to(false);
        }
    }
}

/// Tells the operator how to free the lock of a node that does not release it.
#[must_use]
pub fn advice(holder: &NodeName) -> String {
    format!(
        "bring it back, or switch it off and then run `gnt-node modify --offline yes \
         --node-powered no {holder}`"
    )
}
