//! The registry through which the actors of a node find each other.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use gantry_model::ids::InstanceUuid;
use gantry_runtime::LocalRef;
use parking_lot::{Mutex, MutexGuard};

use super::{InstanceActor, NodeActor};

/// Refs to the actors of this node.
#[derive(Default)]
pub(crate) struct ActorRefs {
    /// The node actor, which is told when guests change. It sets this when it starts.
    pub(crate) node: OnceLock<LocalRef<NodeActor>>,
    /// The live instance actors, which are told of their guests' events.
    instances: Mutex<BTreeMap<InstanceUuid, LocalRef<InstanceActor>>>,
}

impl ActorRefs {
    pub(super) fn instance(&self, instance: InstanceUuid) -> Option<LocalRef<InstanceActor>> {
        self.instances().get(&instance).cloned()
    }

    pub(super) fn add_instance(&self, instance: InstanceUuid, actor: LocalRef<InstanceActor>) {
        self.instances().insert(instance, actor);
    }

    pub(super) fn remove_instance(&self, instance: InstanceUuid) {
        self.instances().remove(&instance);
    }

    fn instances(&self) -> MutexGuard<'_, BTreeMap<InstanceUuid, LocalRef<InstanceActor>>> {
        self.instances.lock()
    }
}
