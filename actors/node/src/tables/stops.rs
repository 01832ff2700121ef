//! The guest stops that are in progress, and their deadlines.
//!
//! The guest's actor registers a stop when it begins and ends. The stop takes its deadline from
//! here, and other requests can shorten that deadline. Nothing here acts on a guest.

use std::collections::BTreeMap;
use std::time::Duration;

use gantry_hv::{DeadlineHandle, ShutdownDeadline};
use gantry_model::ids::InstanceUuid;
use parking_lot::Mutex;

/// At most one stop per guest, because the guest's actor runs one call at a time.
#[derive(Default)]
pub(crate) struct Stops(Mutex<BTreeMap<InstanceUuid, DeadlineHandle>>);

impl Stops {
    /// Registers a stop. From now on it can be shortened or canceled, even before it has taken its
    /// deadline.
    pub(crate) fn begin(&self, instance: InstanceUuid) {
        self.with_map(|stops| stops.insert(instance, DeadlineHandle::default()));
    }

    /// Unregisters a stop.
    pub(crate) fn end(&self, instance: InstanceUuid) {
        self.with_map(|stops| stops.remove(&instance));
    }

    /// Returns the deadline for a stop that may take up to `timeout`.
    pub(crate) fn deadline(&self, instance: InstanceUuid, timeout: Duration) -> ShutdownDeadline {
        self.with_map(|stops| match stops.get(&instance) {
            Some(handle) => {
                handle.shorten(timeout);
                handle.deadline()
            }
            // The caller is not a call of the guest's actor, so nothing can shorten the deadline.
            None => timeout.into(),
        })
    }

    /// Shortens the deadline to at most `timeout` from now. Returns false if there is no stop.
    pub(crate) fn shorten(&self, instance: InstanceUuid, timeout: Duration) -> bool {
        self.with_map(|stops| stops.get(&instance).map(|handle| handle.shorten(timeout)).is_some())
    }

    /// Stops waiting for the guest. Returns false if there is no stop.
    pub(crate) fn cancel(&self, instance: InstanceUuid) -> bool {
        self.with_map(|stops| stops.get(&instance).map(DeadlineHandle::cancel).is_some())
    }

    fn with_map<T>(&self, f: impl FnOnce(&mut BTreeMap<InstanceUuid, DeadlineHandle>) -> T) -> T {
        f(&mut self.0.lock())
    }
}
