//! Spawns instance actors on demand, and finds those that are alive.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::ids::InstanceUuid;
use gantry_model::rpc::calls::instance_path;
use gantry_runtime::{LocalRef, SpawnError, System};
use gantry_wire::NotDelivered;
use parking_lot::Mutex;

use super::InstanceActor;
use crate::calls::CallRunner;
use crate::instance::GuestHost;
use crate::services::handle::on_demand_options;

/// The live instance actors of a node, and what they share.
pub(crate) struct InstanceActors {
    pub(crate) host: Arc<GuestHost>,
    pub(crate) runner: Arc<CallRunner>,
    /// Called after a local override, of which the master must be told.
    pub(super) on_override: Box<dyn Fn() + Send + Sync>,
    live: Mutex<BTreeMap<InstanceUuid, LocalRef<InstanceActor>>>,
}

impl InstanceActors {
    pub(crate) fn new(
        host: Arc<GuestHost>,
        runner: Arc<CallRunner>,
        on_override: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        Self { host, runner, on_override: Box::new(on_override), live: Mutex::default() }
    }

    pub(crate) fn get(&self, instance: InstanceUuid) -> Option<LocalRef<InstanceActor>> {
        self.live.lock().get(&instance).cloned()
    }

    pub(crate) fn forget(&self, instance: InstanceUuid) {
        self.live.lock().remove(&instance);
    }

    /// Returns the actor of an instance, and spawns it if necessary.
    pub(crate) fn activate(
        self: &Arc<Self>,
        system: &System,
        instance: InstanceUuid,
    ) -> Result<LocalRef<InstanceActor>, NotDelivered> {
        let make = InstanceActor::factory(Arc::clone(self), instance);
        match system.spawn(instance_path(instance), on_demand_options(system), make) {
            Ok(actor) => {
                self.live.lock().insert(instance, actor.clone());
                Ok(actor)
            }
            Err(error @ SpawnError::AlreadyLive(_)) => {
                // Another thread is spawning the actor, or the actor is stopping.
                self.get(instance).ok_or_else(|| NotDelivered::Stopped(error.to_string()))
            }
            Err(error) => Err(NotDelivered::Stopped(error.to_string())),
        }
    }
}
