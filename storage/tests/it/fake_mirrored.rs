//! Tests of mirrored fake disks: replication and the detection of violations.

use futures_util::future::BoxFuture;
use gantry_model::config::{DiskLocation, DiskMode, MirrorRole, MirrorState, Replica, Volume};
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::units::MiB;
use gantry_storage::conformance::mirror::{self as suite, Reply, Request};
use gantry_storage::conformance::{bootable_image, new_disk};
use gantry_storage::fake::{FakeLink, FakeStorage, FakeStore};
use gantry_storage::{Mirror, Storage, StorageError, WriteRecorder};
use uuid::Uuid;

/// Two nodes, and a disk with a replica on each.
struct Pair {
    store: FakeStore,
    node1: FakeStorage,
    node2: FakeStorage,
    disk: Volume,
}

impl Pair {
    async fn new() -> Self {
        let pair = Self::without_disk();
        pair.node1.create(&new_disk(&pair.disk)).await.expect("made");
        pair.node2.create(&new_disk(&secondary(&pair.disk))).await.expect("made");
        pair
    }

    fn without_disk() -> Self {
        let store = FakeStore::in_memory();
        let node1 = FakeStorage::mirrored(&store, "node1");
        let node2 = FakeStorage::mirrored(&store, "node2");
        let disk = Volume {
            uuid: DiskUuid(Uuid::from_u128(7)),
            instance: InstanceUuid(Uuid::nil()),
            index: 0,
            size: MiB(1),
            mode: DiskMode::Rw,
            replica: Some(Replica::Primary),
            firmware: None,
            location: DiskLocation::FakeMirrored,
        };
        Self { store, node1, node2, disk }
    }

    async fn set_role(&self, replica: &FakeStorage, role: MirrorRole) {
        replica.set_role(&self.disk, role, false).await.expect("the role changes");
    }

    async fn state(&self, replica: &FakeStorage) -> (Option<MirrorRole>, bool) {
        let MirrorState { role, in_sync, .. } = replica.state(&self.disk).await.expect("is there");
        (role, in_sync)
    }

    async fn violations(&self) -> Vec<String> {
        self.store.violations().await.expect("reads")
    }
}

fn secondary(disk: &Volume) -> Volume {
    Volume { replica: Some(Replica::Secondary), ..disk.clone() }
}

const SYNCED_SECONDARY: (Option<MirrorRole>, bool) = (Some(MirrorRole::Secondary), true);

#[tokio::test]
async fn both_replicas_are_in_sync_after_creation() {
    let pair = Pair::new().await;
    assert_eq!(
        (pair.state(&pair.node1).await, pair.state(&pair.node2).await),
        (SYNCED_SECONDARY, SYNCED_SECONDARY)
    );
    assert_eq!(pair.violations().await, [""; 0]);
    FakeStorage::mirrored(&pair.store, "node3")
        .create(&new_disk(&pair.disk))
        .await
        .expect("happens");
    assert!(
        pair.violations().await[0].ends_with("made on node3 while it exists on node1 and node2")
    );
}

#[tokio::test]
async fn a_replica_is_not_in_sync_until_its_resync_finishes() {
    let pair = Pair::new().await;
    pair.node2.remove(&pair.disk).await.expect("removed");
    pair.store.set_syncs_paused(true);
    pair.node2.create(&new_disk(&secondary(&pair.disk))).await.expect("made");
    assert_eq!(pair.state(&pair.node2).await, (Some(MirrorRole::Secondary), false));
    pair.store.set_syncs_paused(false);
    assert_eq!(pair.state(&pair.node2).await, SYNCED_SECONDARY);
}

#[tokio::test]
async fn two_primaries_are_a_violation_unless_both_are_shared() {
    let pair = Pair::new().await;
    pair.set_role(&pair.node1, MirrorRole::Primary).await;
    pair.set_role(&pair.node1, MirrorRole::Shared).await;
    pair.set_role(&pair.node2, MirrorRole::Shared).await;
    pair.node2.attach(&pair.disk).await.expect("stays shared");
    pair.set_role(&pair.node1, MirrorRole::Secondary).await;
    pair.set_role(&pair.node2, MirrorRole::Primary).await;
    assert_eq!(pair.violations().await, [""; 0]);
    pair.node1.attach(&pair.disk).await.expect("the fake allows it");
    let violations = pair.violations().await;
    assert_eq!(violations.len(), 1);
    let expected = "became primary on node1 while it is primary on node2";
    assert!(violations[0].ends_with(expected), "{violations:?}");
}

#[tokio::test]
async fn a_shared_replica_becomes_primary_only_after_its_peer_is_demoted() {
    let pair = Pair::new().await;
    pair.set_role(&pair.node1, MirrorRole::Shared).await;
    pair.set_role(&pair.node2, MirrorRole::Shared).await;
    let alone = pair.node1.set_role(&pair.disk, MirrorRole::Primary, false).await;
    let error = alone.expect_err("the other one is open");
    assert!(matches!(error, StorageError::StillShared { .. }), "{error}");
    pair.set_role(&pair.node2, MirrorRole::Secondary).await;
    pair.set_role(&pair.node1, MirrorRole::Primary).await;
    assert_eq!(pair.violations().await, [""; 0]);
}

#[tokio::test]
async fn only_a_primary_accepts_writes_and_replicates_them() {
    let pair = Pair::new().await;
    let image = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(image.path(), bootable_image(1, 512)).expect("written");
    pair.node1.attach(&pair.disk).await.expect("attaches");
    pair.node1.write_image(&pair.disk, image.path()).await.expect("written");
    assert_eq!(pair.violations().await, [""; 0]);
    let disks = pair.store.disks().await.expect("reads");
    assert!(disks.iter().all(|replica| replica.image.is_some()), "{disks:?}");
    pair.node2.wipe(&pair.disk, MiB(0), MiB(1)).await.expect("the fake allows it");
    let violations = pair.violations().await;
    assert!(violations[0].ends_with("written on node2, where it is not primary"), "{violations:?}");
}

#[tokio::test]
async fn an_outdated_replica_is_not_used_unless_forced() {
    let pair = Pair::new().await;
    pair.store.cut_power("node1").await.expect("cut");
    assert_eq!(pair.state(&pair.node1).await, (None, true));
    pair.node2.attach(&pair.disk).await.expect("continues without its peer");
    assert_eq!(pair.state(&pair.node1).await, (None, false));
    pair.store.cut_power("node2").await.expect("cut");
    let error = pair.node1.attach(&pair.disk).await.expect_err("the replica is outdated");
    assert!(matches!(error, StorageError::Outdated { .. }), "{error}");
    pair.node1.set_role(&pair.disk, MirrorRole::Primary, true).await.expect("forced");
    assert_eq!(pair.state(&pair.node1).await, (Some(MirrorRole::Primary), true));
    assert_eq!(pair.state(&pair.node2).await, (None, false), "its unreplicated writes are lost");
}

#[tokio::test]
async fn a_restarted_replica_catches_up() {
    let pair = Pair::new().await;
    pair.node1.attach(&pair.disk).await.expect("attaches");
    pair.store.cut_power("node2").await.expect("cut");
    assert_eq!(pair.state(&pair.node2).await, (None, false));
    pair.set_role(&pair.node2, MirrorRole::Secondary).await;
    assert_eq!(pair.state(&pair.node2).await, SYNCED_SECONDARY);
    assert_eq!(pair.violations().await, [""; 0]);
}

#[tokio::test]
async fn a_new_secondary_replica_is_outdated_even_if_there_is_no_other() {
    let pair = Pair::new().await;
    pair.node1.remove(&pair.disk).await.expect("removed");
    pair.node2.remove(&pair.disk).await.expect("removed");
    pair.node2.create(&new_disk(&secondary(&pair.disk))).await.expect("made");
    assert_eq!(pair.state(&pair.node2).await, (Some(MirrorRole::Secondary), false));
}

impl suite::MirrorFixture for Pair {
    fn send(&self, replica: Replica, request: Request) -> BoxFuture<'_, Reply> {
        let storage = if replica == Replica::Primary { &self.node1 } else { &self.node2 };
        let disk = Volume { replica: Some(replica), ..self.disk.clone() };
        Box::pin(async move {
            let reply = suite::serve(storage, &disk, request).await;
            assert_eq!(self.violations().await, [""; 0]);
            reply
        })
    }

    fn set_link(&self, is_up: bool) -> BoxFuture<'_, ()> {
        let link = if is_up { FakeLink::Up } else { FakeLink::Cut };
        Box::pin(async move { self.store.set_link(self.disk.uuid, link).await.expect("changed") })
    }
}

gantry_storage::mirror_tests!(Pair::without_disk);
