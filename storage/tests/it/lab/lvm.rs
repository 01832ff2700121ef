//! The conformance suites for LVM volumes.
//!
//! They need device-mapper and a volume group that they may fill, named by `GANTRY_TEST_VG`.
//! `cargo xtask lab conformance::lvm` provides both.
//!
//! covers: D2 D70 S27

use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::{Command, CommandRunner, RealRunner};
use gantry_model::config::{DiskLocation, DiskMode, Volume};
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::units::MiB;
use gantry_storage::conformance::{StorageFixture, new_disk, owner};
use gantry_storage::{LvmStorage, Storage};
use uuid::Uuid;

struct LvmFixture {
    dir: tempfile::TempDir,
    group: String,
    storage: Arc<dyn Storage>,
    n_files: u32,
}

impl LvmFixture {
    fn new() -> Self {
        let group = std::env::var("GANTRY_TEST_VG").expect("the lab sets GANTRY_TEST_VG");
        let dir = tempfile::tempdir().expect("tempdir");
        Self { dir, group, storage: Self::open(), n_files: 0 }
    }

    fn open() -> Arc<dyn Storage> {
        Arc::new(LvmStorage::new(Arc::new(RealRunner)))
    }
}

impl StorageFixture for LvmFixture {
    fn storage(&self) -> Arc<dyn Storage> {
        Arc::clone(&self.storage)
    }

    fn disk(&mut self, size: MiB) -> Volume {
        let uuid = Uuid::new_v4();
        let group = self.group.clone();
        let name = format!("{uuid}.disk0");
        Volume {
            uuid: DiskUuid(uuid),
            instance: InstanceUuid(Uuid::nil()),
            index: 0,
            size,
            mode: DiskMode::Rw,
            replica: None,
            firmware: None,
            location: DiskLocation::Plain { group, name, stripes: 2, spindles: None },
        }
    }

    fn oversized_disk(&mut self) -> Volume {
        self.disk(MiB(64 * 1024 * 1024))
    }

    fn create_image_file(&mut self, bytes: &[u8]) -> PathBuf {
        self.n_files += 1;
        let path = self.dir.path().join(format!("image{}", self.n_files));
        std::fs::write(&path, bytes).expect("writes");
        path
    }

    fn restart(&mut self) {
        self.storage = Self::open();
    }

    /// LVM creates a volume atomically.
    fn create_partially<'a>(&'a mut self, _disk: &'a Volume) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }
}

mod all_storages {
    use super::LvmFixture;
    gantry_storage::conformance_tests!(LvmFixture::new, ignore = "needs a lab machine");
    gantry_storage::capacity_tests!(LvmFixture::new, ignore = "needs a lab machine");
}

mod growth {
    use super::LvmFixture;
    gantry_storage::growth_tests!(LvmFixture::new, ignore = "needs a lab machine");
    gantry_storage::growth_capacity_tests!(LvmFixture::new, ignore = "needs a lab machine");
}

mod renaming {
    use super::LvmFixture;
    gantry_storage::rename_tests!(LvmFixture::new, ignore = "needs a lab machine");
}

mod snapshots {
    use super::LvmFixture;
    gantry_storage::snapshot_tests!(LvmFixture::new, ignore = "needs a lab machine");
    gantry_storage::user_snapshot_tests!(LvmFixture::new, ignore = "needs a lab machine");
}

// covers: D52
#[tokio::test]
#[ignore = "needs a lab machine"]
async fn the_name_of_the_instance_is_a_tag_of_the_volume() {
    let mut fixture = LvmFixture::new();
    let disk = fixture.disk(MiB(1));
    fixture.storage().create(&new_disk(&disk)).await.expect("there is enough space");
    let name = disk.location.id().into_iter().map(|(_, part)| part).collect::<Vec<_>>().join("/");
    let tags = async || {
        let list = Command::new("/sbin/lvm").args(["lvs", "--noheadings", "-o", "lv_tags", &name]);
        RealRunner.run(list).await.expect("lists").text().trim().to_owned()
    };
    assert_eq!(tags().await, format!("originstname+{}", owner()));
    let from = disk.location.clone();
    let owner = "renamed".parse().ok();
    let rename = gantry_model::rpc::calls::DiskRename { disk: disk.clone(), from, owner };
    let storage = fixture.storage();
    for _ in 0..2 {
        storage.capabilities().rename.expect("can").rename(&rename).await.expect("retagged");
        assert_eq!(tags().await, "originstname+renamed");
    }
}
