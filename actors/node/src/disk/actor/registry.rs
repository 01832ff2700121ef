//! Spawns disk actors on demand, and passes them the news of the storage actors.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::config::Volume;
use gantry_model::ids::InstanceUuid;
use gantry_model::rpc::calls::disk_path;
use gantry_runtime::{Context, LocalRef, SpawnError, System};
use gantry_wire::NotDelivered;
use parking_lot::Mutex;

use super::DiskActor;
use crate::calls::CallRunner;
use crate::services::handle::on_demand_options;
use crate::storage::{Attachment, DiskListener, Release};

/// The live disk actors of a node, by instance and index.
pub(crate) struct DiskActors {
    pub(super) runner: Arc<CallRunner>,
    pub(super) live: Mutex<BTreeMap<(InstanceUuid, u32), LocalRef<DiskActor>>>,
}

impl DiskActors {
    pub(crate) fn new(runner: Arc<CallRunner>) -> Self {
        Self { runner, live: Mutex::default() }
    }

    /// Spawns the actor of a disk, unless it is alive.
    pub(crate) fn spawn(
        self: &Arc<Self>,
        system: &System,
        instance: InstanceUuid,
        disk_idx: u32,
    ) -> Result<(), NotDelivered> {
        let make = DiskActor::factory(Arc::clone(self), instance, disk_idx);
        match system.spawn(disk_path(instance, disk_idx), on_demand_options(system), make) {
            Ok(actor) => {
                self.live.lock().insert((instance, disk_idx), actor);
                Ok(())
            }
            Err(SpawnError::AlreadyLive(_)) => Ok(()),
            Err(error) => Err(NotDelivered::Stopped(error.to_string())),
        }
    }

    /// Runs `callback` in the actor of `disk`, and spawns that actor if necessary.
    fn notify<F>(self: &Arc<Self>, system: &System, disk: &Volume, callback: F)
    where
        F: FnOnce(&mut DiskActor, &mut Context<DiskActor>) + Send + 'static,
    {
        if self.runner.env.is_closing() {
            return;
        }
        let notified = self.spawn(system, disk.instance, disk.index).and_then(|()| {
            // Another thread may still be spawning the actor, or the actor may be stopping.
            let missing =
                || NotDelivered::Stopped(disk_path(disk.instance, disk.index).to_string());
            let actor = self.live.lock().get(&(disk.instance, disk.index)).cloned();
            actor.ok_or_else(missing)?.act(callback)
        });
        if let Err(error) = notified {
            tracing::debug!(disk = %disk.uuid, %error, "could not notify a disk actor");
        }
    }

    fn of_instance(&self, instance: InstanceUuid) -> Vec<LocalRef<DiskActor>> {
        let live = self.live.lock();
        live.range((instance, 0)..=(instance, u32::MAX)).map(|(_, actor)| actor.clone()).collect()
    }
}

impl DiskListener for DiskActors {
    fn attachment_changed(self: Arc<Self>, system: &System, disk: &Volume, attachment: Attachment) {
        let uuid = disk.uuid;
        let record = move |actor: &mut DiskActor, ctx: &mut Context<DiskActor>| {
            actor.record_attachment(uuid, attachment, ctx);
        };
        if attachment.is_in_use() {
            return self.notify(system, disk, record);
        }
        // The disk may have had another index when it was attached.
        for actor in self.of_instance(disk.instance) {
            // An actor that has stopped has no record to update.
            let _stopped = actor.act(record);
        }
    }

    fn release(self: Arc<Self>, system: &System, release: Release) {
        let disk = release.disk.clone();
        self.notify(system, &disk, move |actor, ctx| actor.release(release, ctx));
    }
}
