//! Tests of mirrored fake disks: replication and the detection of violations.

use futures_util::future::BoxFuture;
use gantry_model::config::{DiskLocation, DiskMode, MirrorRole, MirrorState, Replica, Volume};
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::units::MiB;
use gantry_storage::conformance::mirror::{self as suite, Reply, Request};
use gantry_storage::conformance::{bootable, new_disk};
use gantry_storage::fake::{FakeLink, FakeStorage, FakeStore};
use gantry_storage::{Mirror, Records, Storage, StorageError};
use uuid::Uuid;

/// Two nodes, and a disk with a replica on each.
struct Pair {
    world: FakeStore,
    one: FakeStorage,
    two: FakeStorage,
    disk: Volume,
}

impl Pair {
    async fn new() -> Self {
        let pair = Self::without_disk();
        pair.one.create(&new_disk(&pair.disk)).await.expect("made");
        pair.two.create(&new_disk(&secondary(&pair.disk))).await.expect("made");
        pair
    }

    fn without_disk() -> Self {
        let world = FakeStore::in_memory();
        let one = FakeStorage::mirrored(&world, "node1");
        let two = FakeStorage::mirrored(&world, "node2");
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
        Self { world, one, two, disk }
    }

    async fn set(&self, replica: &FakeStorage, role: MirrorRole) {
        replica.set_role(&self.disk, role, false).await.expect("the role changes");
    }

    async fn state(&self, replica: &FakeStorage) -> (Option<MirrorRole>, bool) {
        let MirrorState { role, in_sync, .. } = replica.state(&self.disk).await.expect("is there");
        (role, in_sync)
    }

    async fn violations(&self) -> Vec<String> {
        self.world.violations().await.expect("reads")
    }
}

fn secondary(disk: &Volume) -> Volume {
    Volume { replica: Some(Replica::Secondary), ..disk.clone() }
}

const FOLLOWS: (Option<MirrorRole>, bool) = (Some(MirrorRole::Secondary), true);

#[tokio::test]
async fn both_replicas_are_in_sync_after_creation() {
    let pair = Pair::new().await;
    assert_eq!((pair.state(&pair.one).await, pair.state(&pair.two).await), (FOLLOWS, FOLLOWS));
    assert_eq!(pair.violations().await, [""; 0]);
    FakeStorage::mirrored(&pair.world, "node3")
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
    pair.two.remove(&pair.disk).await.expect("removed");
    pair.world.hold_syncs(true);
    pair.two.create(&new_disk(&secondary(&pair.disk))).await.expect("made");
    assert_eq!(pair.state(&pair.two).await, (Some(MirrorRole::Secondary), false));
    pair.world.hold_syncs(false);
    assert_eq!(pair.state(&pair.two).await, FOLLOWS);
}

#[tokio::test]
async fn two_primaries_are_a_violation_unless_both_are_shared() {
    let pair = Pair::new().await;
    pair.set(&pair.one, MirrorRole::Primary).await;
    pair.set(&pair.one, MirrorRole::Shared).await;
    pair.set(&pair.two, MirrorRole::Shared).await;
    pair.two.attach(&pair.disk).await.expect("stays shared");
    pair.set(&pair.one, MirrorRole::Secondary).await;
    pair.set(&pair.two, MirrorRole::Primary).await;
    assert_eq!(pair.violations().await, [""; 0]);
    pair.one.attach(&pair.disk).await.expect("the fake allows it");
    let violations = pair.violations().await;
    assert_eq!(violations.len(), 1);
    let expected = "became primary on node1 while it is primary on node2";
    assert!(violations[0].ends_with(expected), "{violations:?}");
}

#[tokio::test]
async fn a_shared_replica_becomes_primary_only_after_its_peer_is_demoted() {
    let pair = Pair::new().await;
    pair.set(&pair.one, MirrorRole::Shared).await;
    pair.set(&pair.two, MirrorRole::Shared).await;
    let alone = pair.one.set_role(&pair.disk, MirrorRole::Primary, false).await;
    let error = alone.expect_err("the other one is open");
    assert!(matches!(error, StorageError::StillShared { .. }), "{error}");
    pair.set(&pair.two, MirrorRole::Secondary).await;
    pair.set(&pair.one, MirrorRole::Primary).await;
    assert_eq!(pair.violations().await, [""; 0]);
}

#[tokio::test]
async fn only_a_primary_accepts_writes_and_replicates_them() {
    let pair = Pair::new().await;
    let image = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(image.path(), bootable(1, 512)).expect("written");
    pair.one.attach(&pair.disk).await.expect("attaches");
    pair.one.write_image(&pair.disk, image.path()).await.expect("written");
    assert_eq!(pair.violations().await, [""; 0]);
    let disks = pair.world.disks().await.expect("reads");
    assert!(disks.iter().all(|replica| replica.image.is_some()), "{disks:?}");
    pair.two.wipe(&pair.disk, MiB(0), MiB(1)).await.expect("the fake allows it");
    let violations = pair.violations().await;
    assert!(violations[0].ends_with("written on node2, where it is not primary"), "{violations:?}");
}

#[tokio::test]
async fn an_outdated_replica_is_not_used_unless_forced() {
    let pair = Pair::new().await;
    pair.world.power_cut("node1").await.expect("cut");
    assert_eq!(pair.state(&pair.one).await, (None, true));
    pair.two.attach(&pair.disk).await.expect("continues without its peer");
    assert_eq!(pair.state(&pair.one).await, (None, false));
    pair.world.power_cut("node2").await.expect("cut");
    let error = pair.one.attach(&pair.disk).await.expect_err("the replica is outdated");
    assert!(matches!(error, StorageError::Outdated { .. }), "{error}");
    pair.one.set_role(&pair.disk, MirrorRole::Primary, true).await.expect("forced");
    assert_eq!(pair.state(&pair.one).await, (Some(MirrorRole::Primary), true));
    assert_eq!(pair.state(&pair.two).await, (None, false), "its unreplicated writes are lost");
}

#[tokio::test]
async fn a_restarted_replica_catches_up() {
    let pair = Pair::new().await;
    pair.one.attach(&pair.disk).await.expect("attaches");
    pair.world.power_cut("node2").await.expect("cut");
    assert_eq!(pair.state(&pair.two).await, (None, false));
    pair.set(&pair.two, MirrorRole::Secondary).await;
    assert_eq!(pair.state(&pair.two).await, FOLLOWS);
    assert_eq!(pair.violations().await, [""; 0]);
}

#[tokio::test]
async fn a_new_secondary_replica_is_outdated_even_if_there_is_no_other() {
    let pair = Pair::new().await;
    pair.one.remove(&pair.disk).await.expect("removed");
    pair.two.remove(&pair.disk).await.expect("removed");
    pair.two.create(&new_disk(&secondary(&pair.disk))).await.expect("made");
    assert_eq!(pair.state(&pair.two).await, (Some(MirrorRole::Secondary), false));
}

impl suite::Pair for Pair {
    fn ask(&self, replica: Replica, request: Request) -> BoxFuture<'_, Reply> {
        let storage = if replica == Replica::Primary { &self.one } else { &self.two };
        let disk = Volume { replica: Some(replica), ..self.disk.clone() };
        Box::pin(async move {
            let reply = suite::serve(storage, &disk, request).await;
            assert_eq!(self.violations().await, [""; 0]);
            reply
        })
    }

    fn set_link(&self, is_up: bool) -> BoxFuture<'_, ()> {
        let link = if is_up { FakeLink::Up } else { FakeLink::Cut };
        Box::pin(async move { self.world.set_link(self.disk.uuid, link).await.expect("changed") })
    }
}

gantry_storage::mirror_tests!(Pair::without_disk);
