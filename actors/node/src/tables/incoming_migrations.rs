//! Incoming migrations: the guests that this node has accepted, and which node may send each one.

use std::collections::BTreeMap;
use std::path::PathBuf;

use gantry_hv::Endpoint;
use gantry_link::Peer;
use gantry_model::ids::{DiskUuid, InstanceUuid, NodeUuid, RunEpoch};
use gantry_model::params::HypervisorKind;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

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
    pub(crate) hypervisor: HypervisorKind,
    /// `None` if the guest already runs here and only lacks part of its memory (post-copy).
    pub(crate) endpoint: Option<Endpoint>,
    /// Set if the guest's disks are copied too.
    pub(crate) disks: Option<IncomingDisks>,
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
#[derive(Default)]
pub(crate) struct IncomingMigrations(Mutex<BTreeMap<InstanceUuid, IncomingMigration>>);

impl IncomingMigrations {
    pub(crate) fn expect(&self, instance: InstanceUuid, migration: IncomingMigration) {
        self.with_map(|migrations| migrations.insert(instance, migration));
    }

    /// Stops expecting a guest, because it is gone or its migration has ended.
    pub(crate) fn forget(&self, instance: InstanceUuid) {
        self.with_map(|migrations| migrations.remove(&instance));
    }

    /// Checks that this peer may send this guest.
    pub(crate) fn check(&self, from: &Peer, guest: &IncomingGuest) -> Result<(), NotExpected> {
        self.with_map(|migrations| match migrations.get(&guest.instance) {
            Some(migration)
                if migration.epoch == guest.epoch && from.node == migration.from.into() =>
            {
                Ok(())
            }
            _ => Err(NotExpected::Instance(guest.instance)),
        })
    }

    /// The disks of this guest, if this peer may write them.
    pub(crate) fn disks(
        &self,
        from: &Peer,
        guest: &IncomingGuest,
    ) -> Result<IncomingDisks, NotExpected> {
        self.check(from, guest)?;
        let found = self.with_map(|migrations| migrations.get(&guest.instance)?.disks.clone());
        found.ok_or(NotExpected::AnyDisk(guest.instance))
    }

    /// The device whose checksums this peer may ask for.
    pub(crate) fn device(
        &self,
        from: &Peer,
        guest: &IncomingGuest,
        disk: DiskUuid,
    ) -> Result<PathBuf, NotExpected> {
        let device = self.disks(from, guest)?.devices.remove(&disk);
        device.ok_or(NotExpected::Disk(disk))
    }

    /// Claims a migration for a stream. An endpoint accepts only one stream, so the entry is
    /// removed. An entry without an endpoint stays, because post-copy may reconnect.
    pub(crate) fn take(&self, instance: InstanceUuid) -> Option<IncomingMigration> {
        self.with_map(|migrations| match migrations.get(&instance)? {
            post_copy @ IncomingMigration { endpoint: None, .. } => Some(post_copy.clone()),
            _ => migrations.remove(&instance),
        })
    }

    fn with_map<T>(
        &self,
        f: impl FnOnce(&mut BTreeMap<InstanceUuid, IncomingMigration>) -> T,
    ) -> T {
        f(&mut self.0.lock())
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
        let hypervisor = HypervisorKind::Fake;
        let endpoint = Some(Endpoint::SharedStore);
        let migrations = IncomingMigrations::default();
        let guest = IncomingGuest { instance, epoch };
        migrations.check(&peer(from), &guest).expect_err("it is not awaited yet");
        migrations
            .expect(instance, IncomingMigration { epoch, from, hypervisor, endpoint, disks: None });
        migrations.check(&peer(from), &guest).expect("it is awaited");
        migrations.disks(&peer(from), &guest).expect_err("its disks are not");
        migrations.check(&peer(other), &guest).expect_err("from another node");
        let older = IncomingGuest { epoch: RunEpoch(1), ..guest };
        migrations.check(&peer(from), &older).expect_err("an older start");
        migrations.forget(instance);
        migrations.check(&peer(from), &guest).expect_err("it is not awaited any more");
    }
}
