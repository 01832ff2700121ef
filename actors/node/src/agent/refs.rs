//! The registry through which the actors of a node find each other.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use gantry_model::ids::InstanceUuid;
use gantry_runtime::LocalRef;
use parking_lot::{Mutex, MutexGuard};

use super::node::NodeActor;
use crate::disk::actor::DiskActor;
use crate::instance::actor::InstanceActor;

/// Refs to the actors of this node.
#[derive(Default)]
pub(crate) struct ActorRefs {
    /// The node actor, which is told when guests change. It sets this when it starts.
    pub(crate) node: OnceLock<LocalRef<NodeActor>>,
    /// The live instance actors, which are told of their guests' events.
    instances: Mutex<BTreeMap<InstanceUuid, LocalRef<InstanceActor>>>,
    /// The live disk actors by instance and index, which are told how their disks have changed.
    disks: Mutex<BTreeMap<(InstanceUuid, u32), LocalRef<DiskActor>>>,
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

    pub(super) fn disk(
        &self,
        instance: InstanceUuid,
        disk_idx: u32,
    ) -> Option<LocalRef<DiskActor>> {
        self.disks.lock().get(&(instance, disk_idx)).cloned()
    }

    pub(super) fn disks_of(&self, instance: InstanceUuid) -> Vec<LocalRef<DiskActor>> {
        let disks = self.disks.lock();
        disks.range((instance, 0)..=(instance, u32::MAX)).map(|(_, actor)| actor.clone()).collect()
    }

    pub(super) fn add_disk(
        &self,
        instance: InstanceUuid,
        disk_idx: u32,
        actor: LocalRef<DiskActor>,
    ) {
        self.disks.lock().insert((instance, disk_idx), actor);
    }

    pub(super) fn remove_disk(&self, instance: InstanceUuid, disk_idx: u32) {
        self.disks.lock().remove(&(instance, disk_idx));
    }

    fn instances(&self) -> MutexGuard<'_, BTreeMap<InstanceUuid, LocalRef<InstanceActor>>> {
        self.instances.lock()
    }
}
