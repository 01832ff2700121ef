//! Stops of guests that are under way, and how much time each guest still has.
//!
//! Owned by nobody: the actor of a guest says when a stop begins and ends, the stop asks for its
//! patience, and whoever wants the guest down sooner shortens it. Deliberately absent: any effect
//! on a guest.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use gantry_hv::{Patience, Urge};
use gantry_model::ids::InstanceUuid;

/// At most one per guest: its actor makes its calls one after the other.
#[derive(Default)]
pub(crate) struct Stops(Mutex<BTreeMap<InstanceUuid, Urge>>);

impl Stops {
    /// A stop of this guest is under way from now on. What is wanted of it before it has asked for
    /// its patience counts, too.
    pub(crate) fn begin(&self, instance: InstanceUuid) {
        self.with(|stops| stops.insert(instance, Urge::default()));
    }

    /// It is over.
    pub(crate) fn end(&self, instance: InstanceUuid) {
        self.with(|stops| stops.remove(&instance));
    }

    /// The patience of a stop whose guest may take this long.
    pub(crate) fn patience(&self, instance: InstanceUuid, timeout: Duration) -> Patience {
        self.with(|stops| match stops.get(&instance) {
            Some(urge) => {
                urge.hurry(timeout);
                urge.patience()
            }
            // Whatever stops it is no call of its actor, and nobody can know of it.
            None => timeout.into(),
        })
    }

    /// The guest gets no more than this time from now. False if it is not being stopped.
    pub(crate) fn hurry(&self, instance: InstanceUuid, timeout: Duration) -> bool {
        self.with(|stops| stops.get(&instance).map(|urge| urge.hurry(timeout)).is_some())
    }

    /// The guest is not waited for any longer. False if it is not being stopped.
    pub(crate) fn give_up(&self, instance: InstanceUuid) -> bool {
        self.with(|stops| stops.get(&instance).map(Urge::give_up).is_some())
    }

    fn with<T>(&self, f: impl FnOnce(&mut BTreeMap<InstanceUuid, Urge>) -> T) -> T {
        f(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
