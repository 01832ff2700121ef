//! Tests of the fake backend: the conformance suites and the detection of violations.

use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::{CrashPoint, Pool, Verdict};
use gantry_model::config::{DiskLocation, DiskMode, Replica, Volume};
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::rpc::calls::Recovery;
use gantry_model::units::MiB;
use gantry_storage::conformance::{Bench, bootable, new_disk, writer};
use gantry_storage::fake::{FakeStorage, FakeStore, FakeStoreEffect};
use gantry_storage::{DiskIntent, DisklessStorage, Storage, StorageError};
use uuid::Uuid;

struct FakeBench {
    dir: tempfile::TempDir,
    in_directory: bool,
    mirrored: bool,
    world: FakeStore,
    storage: Arc<dyn Storage>,
    n_files: u32,
}

impl FakeBench {
    fn in_memory() -> Self {
        Self::over(false, false)
    }

    /// A fixture for mirrored disks whose peer replica is never created.
    fn mirrored() -> Self {
        Self::over(false, true)
    }

    fn in_directory() -> Self {
        Self::over(true, false)
    }

    fn over(in_directory: bool, mirrored: bool) -> Self {
        let dir = tempfile::tempdir().expect("tempdir");
        let world = FakeStore::in_memory();
        let storage = Arc::new(FakeStorage::new(&world, "node1"));
        let mut bench = Self { dir, in_directory, mirrored, world, storage, n_files: 0 };
        bench.restart();
        bench
    }

    fn on(&self, node: &str) -> FakeStorage {
        if self.mirrored {
            FakeStorage::mirrored(&self.world, node)
        } else {
            FakeStorage::new(&self.world, node)
        }
    }

    /// Makes the operation hang forever at this point, to simulate an agent that dies there.
    fn die_at(&self, effect: FakeStoreEffect, point: CrashPoint) {
        self.world.injector().set_crash_hook(Some(Arc::new(move |here, at| {
            if (here, at) == (effect, point) { Verdict::Hang } else { Verdict::Go }
        })));
    }
}

impl Bench for FakeBench {
    fn storage(&self) -> Arc<dyn Storage> {
        Arc::clone(&self.storage)
    }

    fn disk(&mut self, size: MiB) -> Volume {
        self.n_files += 1;
        Volume {
            uuid: DiskUuid(Uuid::from_u128(u128::from(self.n_files))),
            instance: InstanceUuid(Uuid::nil()),
            index: 0,
            size,
            mode: DiskMode::Rw,
            replica: self.mirrored.then_some(Replica::Primary),
            firmware: None,
            location: if self.mirrored { DiskLocation::FakeMirrored } else { DiskLocation::Fake },
        }
    }

    fn too_large(&mut self) -> Volume {
        self.world.set_capacity(MiB(10));
        self.disk(MiB(11))
    }

    fn image(&mut self, bytes: &[u8]) -> PathBuf {
        self.n_files += 1;
        let path = self.dir.path().join(format!("image{}", self.n_files));
        std::fs::write(&path, bytes).expect("writes");
        path
    }

    fn restart(&mut self) {
        if self.in_directory {
            let path = self.dir.path().join("world");
            self.world = FakeStore::in_directory(&path, Arc::new(Pool)).expect("made");
        }
        self.world.injector().set_crash_hook(None);
        self.storage = Arc::new(self.on("node1"));
    }

    fn half_make<'a>(&'a mut self, disk: &'a Volume) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            self.die_at(FakeStoreEffect::Reserve, CrashPoint::AfterEffect);
            let new = new_disk(disk);
            tokio::select! {
                biased;
                made = self.storage.create(&new) => panic!("died before its end: {made:?}"),
                () = half_made(&self.world, disk) => {}
            }
        })
    }
}

/// Waits until the store contains an incomplete record of `disk`.
async fn half_made(world: &FakeStore, disk: &Volume) {
    loop {
        let disks = world.disks().await.expect("reads");
        if disks.iter().any(|found| found.disk == disk.uuid && !found.whole) {
            return;
        }
        tokio::task::yield_now().await;
    }
}

mod in_memory {
    use super::*;
    gantry_storage::conformance_tests!(FakeBench::in_memory);
    gantry_storage::capacity_tests!(FakeBench::in_memory);
    gantry_storage::growth_tests!(FakeBench::in_memory);
    gantry_storage::growth_capacity_tests!(FakeBench::in_memory);
}

mod in_replicas {
    use super::*;
    gantry_storage::conformance_tests!(FakeBench::mirrored);
    gantry_storage::capacity_tests!(FakeBench::mirrored);
    gantry_storage::growth_tests!(FakeBench::mirrored);
    gantry_storage::growth_capacity_tests!(FakeBench::mirrored);
}

mod in_a_directory {
    use super::*;
    gantry_storage::conformance_tests!(FakeBench::in_directory);
    gantry_storage::capacity_tests!(FakeBench::in_directory);
    gantry_storage::growth_tests!(FakeBench::in_directory);
    gantry_storage::growth_capacity_tests!(FakeBench::in_directory);
}

#[tokio::test]
async fn the_same_disk_on_two_nodes_is_a_violation() {
    let mut bench = FakeBench::in_memory();
    let disk = bench.disk(MiB(1));
    bench.on("node1").create(&new_disk(&disk)).await.expect("made");
    bench.on("node1").create(&new_disk(&disk)).await.expect("is there");
    assert_eq!(bench.world.violations().await.expect("reads"), Vec::<String>::new());
    bench.on("node2").create(&new_disk(&disk)).await.expect("the world lets it happen");
    let violations = bench.world.violations().await.expect("reads");
    assert_eq!(violations.len(), 1);
    assert!(violations[0].ends_with("made on node2 while it exists on node1"), "{violations:?}");
}

#[tokio::test]
async fn removing_or_overwriting_a_disk_in_use_is_a_violation() {
    let mut bench = FakeBench::in_memory();
    let disk = bench.disk(MiB(1));
    let image = bench.image(&bootable(1, 512));
    let storage = bench.storage();
    storage.create(&new_disk(&disk)).await.expect("made");
    storage.attach(&disk).await.expect("attaches");
    writer().write_image(&*storage, &disk, &image).await.expect("the world lets it happen");
    storage.remove(&disk).await.expect("the world lets it happen");
    assert_eq!(bench.world.violations().await.expect("reads").len(), 2);
}

#[tokio::test]
async fn injected_failures_leave_no_disk() {
    let mut bench = FakeBench::in_memory();
    for effect in [FakeStoreEffect::Reserve, FakeStoreEffect::Create] {
        let disk = bench.disk(MiB(1));
        bench.world.injector().fail_next(effect, 1);
        let error = bench.storage().create(&new_disk(&disk)).await.expect_err("told to fail");
        assert!(matches!(error, StorageError::Injected { .. }), "{error}");
        assert_eq!(bench.world.disks().await.expect("reads"), []);
        bench.storage().create(&new_disk(&disk)).await.expect("only once");
        bench.storage().remove(&disk).await.expect("removed");
    }
}

#[tokio::test]
async fn an_agent_that_dies_after_the_effect_finds_it_done() {
    let mut bench = FakeBench::in_memory();
    let disk = bench.disk(MiB(1));
    bench.die_at(FakeStoreEffect::Create, CrashPoint::AfterEffect);
    let whole = async {
        while bench.on("node1").find(&disk).await.expect("asks").is_none() {
            tokio::task::yield_now().await;
        }
    };
    let new = new_disk(&disk);
    tokio::select! {
        biased;
        made = bench.storage.create(&new) => panic!("died before its end: {made:?}"),
        () = whole => {}
    }
    bench.restart();
    let recovered = bench.storage().recover(DiskIntent::Create(&new)).await;
    assert!(matches!(recovered, Recovery::Done(_)), "{recovered:?}");
}

#[tokio::test]
async fn diskless_refuses_every_disk() {
    let mut bench = FakeBench::in_memory();
    let disk = bench.disk(MiB(1));
    let error = DisklessStorage.create(&new_disk(&disk)).await.expect_err("one too many");
    assert_eq!(
        error.to_string(),
        format!("disk {} is a fake disk, not a diskless disk", disk.uuid)
    );
    let recovered = DisklessStorage.recover(DiskIntent::Create(&new_disk(&disk))).await;
    assert_eq!(recovered, Recovery::NotStarted);
}
