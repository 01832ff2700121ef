//! Tests of the fake backend: the conformance suites and the detection of violations.

use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::{CrashPoint, HookAction, Pool};
use gantry_model::config::{DiskLocation, DiskMode, Replica, Volume};
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::rpc::calls::Recovery;
use gantry_model::units::MiB;
use gantry_storage::conformance::{StorageFixture, bootable_image, new_disk, writer};
use gantry_storage::fake::{FakeStorage, FakeStore, FakeStoreEffect};
use gantry_storage::{DiskIntent, DisklessStorage, Storage, StorageError};
use uuid::Uuid;

struct FakeFixture {
    dir: tempfile::TempDir,
    in_directory: bool,
    mirrored: bool,
    store: FakeStore,
    storage: Arc<dyn Storage>,
    n_files: u32,
}

impl FakeFixture {
    fn in_memory() -> Self {
        Self::new(false, false)
    }

    /// A fixture for mirrored disks whose peer replica is never created.
    fn mirrored() -> Self {
        Self::new(false, true)
    }

    fn in_directory() -> Self {
        Self::new(true, false)
    }

    fn new(in_directory: bool, mirrored: bool) -> Self {
        let dir = tempfile::tempdir().expect("tempdir");
        let store = FakeStore::in_memory();
        let storage = Arc::new(FakeStorage::new(&store, "node1"));
        let mut fixture = Self { dir, in_directory, mirrored, store, storage, n_files: 0 };
        fixture.restart();
        fixture
    }

    fn storage_on(&self, node: &str) -> FakeStorage {
        if self.mirrored {
            FakeStorage::mirrored(&self.store, node)
        } else {
            FakeStorage::new(&self.store, node)
        }
    }

    /// Makes the operation hang forever at this point, to simulate an agent that dies there.
    fn crash_at(&self, effect: FakeStoreEffect, point: CrashPoint) {
        self.store.injector().set_crash_hook(Some(Arc::new(
            move |current_effect, current_point| {
                if (current_effect, current_point) == (effect, point) {
                    HookAction::Hang
                } else {
                    HookAction::Continue
                }
            },
        )));
    }
}

impl StorageFixture for FakeFixture {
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

    fn oversized_disk(&mut self) -> Volume {
        self.store.set_capacity(MiB(10));
        self.disk(MiB(11))
    }

    fn create_image_file(&mut self, bytes: &[u8]) -> PathBuf {
        self.n_files += 1;
        let path = self.dir.path().join(format!("image{}", self.n_files));
        std::fs::write(&path, bytes).expect("writes");
        path
    }

    fn restart(&mut self) {
        if self.in_directory {
            let path = self.dir.path().join("store");
            self.store = FakeStore::in_directory(&path, Arc::new(Pool)).expect("made");
        }
        self.store.injector().set_crash_hook(None);
        self.storage = Arc::new(self.storage_on("node1"));
    }

    fn create_partially<'a>(&'a mut self, disk: &'a Volume) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            self.crash_at(FakeStoreEffect::Reserve, CrashPoint::AfterEffect);
            let new = new_disk(disk);
            tokio::select! {
                biased;
                result = self.storage.create(&new) => panic!("expected a hang: {result:?}"),
                () = wait_for_incomplete_disk(&self.store, disk) => {}
            }
        })
    }
}

/// Waits until the store contains an incomplete record of `disk`.
async fn wait_for_incomplete_disk(store: &FakeStore, disk: &Volume) {
    loop {
        let disks = store.disks().await.expect("reads");
        if disks.iter().any(|found| found.disk == disk.uuid && !found.is_complete) {
            return;
        }
        tokio::task::yield_now().await;
    }
}

mod in_memory {
    use super::*;
    gantry_storage::conformance_tests!(FakeFixture::in_memory);
    gantry_storage::capacity_tests!(FakeFixture::in_memory);
    gantry_storage::growth_tests!(FakeFixture::in_memory);
    gantry_storage::growth_capacity_tests!(FakeFixture::in_memory);
}

mod mirrored {
    use super::*;
    gantry_storage::conformance_tests!(FakeFixture::mirrored);
    gantry_storage::capacity_tests!(FakeFixture::mirrored);
    gantry_storage::growth_tests!(FakeFixture::mirrored);
    gantry_storage::growth_capacity_tests!(FakeFixture::mirrored);
}

mod in_a_directory {
    use super::*;
    gantry_storage::conformance_tests!(FakeFixture::in_directory);
    gantry_storage::capacity_tests!(FakeFixture::in_directory);
    gantry_storage::growth_tests!(FakeFixture::in_directory);
    gantry_storage::growth_capacity_tests!(FakeFixture::in_directory);
}

#[tokio::test]
async fn the_same_disk_on_two_nodes_is_a_violation() {
    let mut fixture = FakeFixture::in_memory();
    let disk = fixture.disk(MiB(1));
    fixture.storage_on("node1").create(&new_disk(&disk)).await.expect("made");
    fixture.storage_on("node1").create(&new_disk(&disk)).await.expect("is there");
    assert_eq!(fixture.store.violations().await.expect("reads"), Vec::<String>::new());
    fixture.storage_on("node2").create(&new_disk(&disk)).await.expect("the fake allows it");
    let violations = fixture.store.violations().await.expect("reads");
    assert_eq!(violations.len(), 1);
    assert!(violations[0].ends_with("made on node2 while it exists on node1"), "{violations:?}");
}

#[tokio::test]
async fn removing_or_overwriting_a_disk_in_use_is_a_violation() {
    let mut fixture = FakeFixture::in_memory();
    let disk = fixture.disk(MiB(1));
    let image = fixture.create_image_file(&bootable_image(1, 512));
    let storage = fixture.storage();
    storage.create(&new_disk(&disk)).await.expect("made");
    storage.attach(&disk).await.expect("attaches");
    writer().write_image(&*storage, &disk, &image).await.expect("the fake allows it");
    storage.remove(&disk).await.expect("the fake allows it");
    assert_eq!(fixture.store.violations().await.expect("reads").len(), 2);
}

#[tokio::test]
async fn injected_failures_leave_no_disk() {
    let mut fixture = FakeFixture::in_memory();
    for effect in [FakeStoreEffect::Reserve, FakeStoreEffect::Create] {
        let disk = fixture.disk(MiB(1));
        fixture.store.injector().fail_next(effect, 1);
        let error = fixture.storage().create(&new_disk(&disk)).await.expect_err("told to fail");
        assert!(matches!(error, StorageError::Injected { .. }), "{error}");
        assert_eq!(fixture.store.disks().await.expect("reads"), []);
        fixture.storage().create(&new_disk(&disk)).await.expect("only once");
        fixture.storage().remove(&disk).await.expect("removed");
    }
}

#[tokio::test]
async fn a_creation_is_recovered_as_done_after_a_crash_that_follows_it() {
    let mut fixture = FakeFixture::in_memory();
    let disk = fixture.disk(MiB(1));
    fixture.crash_at(FakeStoreEffect::Create, CrashPoint::AfterEffect);
    let completed = async {
        while fixture.storage_on("node1").find(&disk).await.expect("asks").is_none() {
            tokio::task::yield_now().await;
        }
    };
    let new = new_disk(&disk);
    tokio::select! {
        biased;
        result = fixture.storage.create(&new) => panic!("expected a hang: {result:?}"),
        () = completed => {}
    }
    fixture.restart();
    let recovered = fixture.storage().recover(DiskIntent::Create(&new)).await;
    assert!(matches!(recovered, Recovery::Done(_)), "{recovered:?}");
}

#[tokio::test]
async fn diskless_refuses_every_disk() {
    let mut fixture = FakeFixture::in_memory();
    let disk = fixture.disk(MiB(1));
    let error = DisklessStorage.create(&new_disk(&disk)).await.expect_err("no disks are allowed");
    assert_eq!(
        error.to_string(),
        format!("disk {} is a fake disk, not a diskless disk", disk.uuid)
    );
    let recovered = DisklessStorage.recover(DiskIntent::Create(&new_disk(&disk))).await;
    assert_eq!(recovered, Recovery::NotStarted);
}
