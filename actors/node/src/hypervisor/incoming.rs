//! Incoming migrations: the guests that a hypervisor has accepted, and who may send each one.
//!
//! The network thread admits a bulk stream by reading the actors' views. Only the actor writes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use gantry_hv::{Endpoint, Hypervisor};
use gantry_link::{BulkStream, Peer};
use gantry_model::errors::Fault;
use gantry_model::ids::{DiskUuid, InstanceUuid, NodeUuid, RunEpoch};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{HypervisorActors, HypervisorHandle, HypervisorView};

/// Identifies an incoming guest in the header of a bulk stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IncomingGuest {
    pub(crate) instance: InstanceUuid,
    /// The epoch under which the guest was accepted.
    pub(crate) epoch: RunEpoch,
}

/// A migration that this node expects.
#[derive(Clone, Debug)]
pub(crate) struct IncomingMigration {
    pub(crate) epoch: RunEpoch,
    /// The source node.
    pub(crate) from: NodeUuid,
    /// `None` if the guest already runs here and only lacks part of its memory (post-copy).
    pub(crate) endpoint: Option<Endpoint>,
    /// Set if the guest's disks are copied too.
    pub(crate) disks: Option<IncomingDisks>,
    pub(crate) streams: MemoryStreams,
}

impl IncomingMigration {
    /// A migration without an endpoint and without disks.
    pub(crate) fn new(epoch: RunEpoch, from: NodeUuid) -> Self {
        Self { epoch, from, endpoint: None, disks: None, streams: MemoryStreams::expect(0) }
    }
}

/// The streams of a guest's memory that have been opened so far, with the main one first.
#[derive(Clone, Debug)]
pub(crate) struct MemoryStreams(Arc<Mutex<Vec<Option<BulkStream>>>>);

impl MemoryStreams {
    /// Expects the main stream and this many others.
    pub(crate) fn expect(n_channels: u8) -> Self {
        Self(Arc::new(Mutex::new((0..=n_channels).map(|_| None).collect())))
    }

    /// Adds a stream, and returns all of them if it was the last one.
    fn add(&self, index: u8, stream: BulkStream) -> Option<Vec<BulkStream>> {
        let mut streams = self.0.lock();
        *streams.get_mut(usize::from(index))? = Some(stream);
        streams.iter().all(Option::is_some).then(|| streams.drain(..).flatten().collect())
    }
}

/// The target disks of an incoming guest.
#[derive(Clone, Debug)]
pub(crate) struct IncomingDisks {
    /// Where the source node writes them.
    pub(crate) endpoint: Endpoint,
    /// The devices from which they are read back for verification.
    pub(crate) devices: BTreeMap<DiskUuid, PathBuf>,
}

/// A peer wants to send or read something that this node does not expect.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotExpected {
    #[error("instance {0} is not expected from that node")]
    Instance(InstanceUuid),
    #[error("instance {0} is expected without disks")]
    AnyDisk(InstanceUuid),
    #[error("disk {0} is not expected from that node")]
    Disk(DiskUuid),
}

/// The expected migrations, at most one per guest.
#[derive(Debug, Default)]
pub(super) struct IncomingMigrations(BTreeMap<InstanceUuid, IncomingMigration>);

impl IncomingMigrations {
    fn expect(&mut self, instance: InstanceUuid, migration: IncomingMigration) {
        self.0.insert(instance, migration);
    }

    /// Stops expecting a guest, because it is gone or its migration has ended.
    pub(super) fn forget(&mut self, instance: InstanceUuid) {
        self.0.remove(&instance);
    }

    /// Checks that this peer may send this guest.
    fn check(&self, from: &Peer, guest: &IncomingGuest) -> Result<&IncomingMigration, NotExpected> {
        match self.0.get(&guest.instance) {
            Some(migration)
                if migration.epoch == guest.epoch && from.node == migration.from.into() =>
            {
                Ok(migration)
            }
            _ => Err(NotExpected::Instance(guest.instance)),
        }
    }

    /// The disks of this guest, if this peer may write them.
    fn disks(&self, from: &Peer, guest: &IncomingGuest) -> Result<IncomingDisks, NotExpected> {
        self.check(from, guest)?.disks.clone().ok_or(NotExpected::AnyDisk(guest.instance))
    }

    /// Claims a migration for a stream. An endpoint accepts only one stream, so the entry is
    /// removed. An entry without an endpoint stays, because post-copy may reconnect.
    fn take(&mut self, guest: IncomingGuest) -> Option<IncomingMigration> {
        let migration = self.0.get(&guest.instance).filter(|known| known.epoch == guest.epoch)?;
        if migration.endpoint.is_none() {
            return Some(migration.clone());
        }
        self.0.remove(&guest.instance)
    }
}

impl HypervisorActors {
    /// The hypervisor that expects this guest from this peer.
    pub(crate) fn expecting(
        &self,
        from: &Peer,
        guest: &IncomingGuest,
    ) -> Result<&HypervisorHandle, NotExpected> {
        self.find_expecting(from, guest, |view| &view.incoming)
    }

    /// The hypervisor whose guest this peer may tell to resume.
    pub(crate) fn expecting_switchover(
        &self,
        from: &Peer,
        guest: &IncomingGuest,
    ) -> Result<&HypervisorHandle, NotExpected> {
        self.find_expecting(from, guest, |view| &view.switchovers)
    }

    fn find_expecting(
        &self,
        from: &Peer,
        guest: &IncomingGuest,
        table: fn(&HypervisorView) -> &IncomingMigrations,
    ) -> Result<&HypervisorHandle, NotExpected> {
        let mut handles = self.all().iter();
        let found = handles.find(|handle| table(&handle.view.borrow()).check(from, guest).is_ok());
        found.ok_or(NotExpected::Instance(guest.instance))
    }

    /// The disks of this guest, if this peer may write them.
    pub(crate) fn incoming_disks(
        &self,
        from: &Peer,
        guest: &IncomingGuest,
    ) -> Result<IncomingDisks, NotExpected> {
        let view = self.expecting(from, guest)?.view.borrow();
        view.incoming.disks(from, guest)
    }

    /// The device whose checksums this peer may ask for.
    pub(crate) fn incoming_device(
        &self,
        from: &Peer,
        guest: &IncomingGuest,
        disk: DiskUuid,
    ) -> Result<PathBuf, NotExpected> {
        let device = self.incoming_disks(from, guest)?.devices.remove(&disk);
        device.ok_or(NotExpected::Disk(disk))
    }
}

impl HypervisorHandle {
    /// Expects a guest, and returns when its streams are admitted.
    pub(crate) async fn expect_guest(
        &self,
        instance: InstanceUuid,
        migration: IncomingMigration,
    ) -> Result<(), Fault> {
        self.ask(move |actor| {
            actor.view.send_modify(|view| view.incoming.expect(instance, migration));
        })
        .await
    }

    /// Lets the source node tell a guest to resume, and returns when its streams are admitted.
    pub(crate) async fn expect_switchover(
        &self,
        guest: IncomingGuest,
        from: NodeUuid,
    ) -> Result<(), Fault> {
        let migration = IncomingMigration::new(guest.epoch, from);
        self.ask(move |actor| {
            actor.view.send_modify(|view| view.switchovers.expect(guest.instance, migration));
        })
        .await
    }

    /// Expects the remaining memory of a guest (post-copy). This does not wait for the actor,
    /// because the guest is paused, and the source node retries a stream that is refused.
    pub(crate) fn expect_pages(&self, instance: InstanceUuid, epoch: RunEpoch, from: NodeUuid) {
        let migration = IncomingMigration::new(epoch, from);
        self.tell(move |actor, _| {
            actor.view.send_modify(|view| view.incoming.expect(instance, migration));
        });
    }

    /// Adds a stream of a guest's memory. Returns all of them once they are complete.
    pub(crate) fn collect_stream(
        &self,
        guest: IncomingGuest,
        index: u8,
        stream: BulkStream,
    ) -> Option<Vec<BulkStream>> {
        let view = self.view.borrow();
        let migration = view.incoming.0.get(&guest.instance)?;
        (migration.epoch == guest.epoch).then(|| migration.streams.add(index, stream))?
    }

    /// Claims the migration of a guest, and runs `receive` in the actor. If another stream has
    /// claimed it first or the actor was restarted, `receive` is dropped.
    pub(crate) fn receive_guest<Task: Future<Output = ()> + 'static>(
        &self,
        guest: IncomingGuest,
        receive: impl FnOnce(Arc<dyn Hypervisor>, IncomingMigration) -> Task + Send + 'static,
    ) {
        self.tell(move |actor, ctx| {
            let mut claimed = None;
            actor.view.send_modify(|view| claimed = view.incoming.take(guest));
            if let Some(migration) = claimed {
                let task = receive(Arc::clone(&actor.hypervisor), migration);
                ctx.spawn_then(task, |_, (), _| {});
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use gantry_link::{Features, PresentedCertificate};
    use gantry_wire::{BootId, Role};
    use uuid::Uuid;

    use super::*;

    fn peer(node: NodeUuid) -> Peer {
        Peer {
            node: node.into(),
            role: Role::Node,
            boot: BootId(Uuid::nil()),
            addr: ([127, 0, 0, 1], 1811).into(),
            version: 1,
            features: Features::default(),
            certificate: PresentedCertificate::NONE,
            local_user: None,
        }
    }

    #[test]
    fn a_guest_is_accepted_only_from_the_named_node_and_epoch() {
        let [from, other] = [1, 2].map(|n| NodeUuid(Uuid::from_u128(n)));
        let instance = InstanceUuid(Uuid::from_u128(3));
        let epoch = RunEpoch(2);
        let endpoint = Some(Endpoint::SharedStore);
        let mut migrations = IncomingMigrations::default();
        let guest = IncomingGuest { instance, epoch };
        migrations.check(&peer(from), &guest).expect_err("it is not awaited yet");
        migrations.expect(
            instance,
            IncomingMigration { endpoint, ..IncomingMigration::new(epoch, from) },
        );
        migrations.check(&peer(from), &guest).expect("it is awaited");
        migrations.disks(&peer(from), &guest).expect_err("its disks are not");
        migrations.check(&peer(other), &guest).expect_err("from another node");
        let older = IncomingGuest { epoch: RunEpoch(1), ..guest };
        migrations.check(&peer(from), &older).expect_err("an older start");
        migrations.forget(instance);
        migrations.check(&peer(from), &guest).expect_err("it is not awaited any more");
    }
}
