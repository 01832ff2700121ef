//! Replay tests of plain and thin volumes.
//!
//! The lab has the volume group `xenvg` on one disk of 8 GiB, with a thin pool. For the SAN, it
//! has the empty group `san`.

use std::sync::Arc;

use gantry_model::config::DiskTemplate;
use gantry_model::config::disks::StoragePool;
use gantry_model::rpc::calls::DiskRename;
use gantry_model::verify::{HealthCheck, HealthReport};
use gantry_storage::{LvmStorage, ThinStorage};

use super::*;

fn plain(name: &str) -> DiskLocation {
    DiskLocation::Plain { group: "xenvg".into(), name: name.into(), stripes: 1, spindles: None }
}

#[tokio::test]
async fn the_life_of_a_plain_volume() {
    let session = Session::start("lvm", &["lvm2"]).await;
    let storage = LvmStorage::new(session.clone());
    let free = storage.group_space("xenvg").await.expect("the group exists").free;
    let mut disk = volume(1, plain("old.disk0"));

    create_and_grow(&storage, &mut disk).await;
    assert_eq!(storage.group_space("xenvg").await.expect("exists").free, MiB(free.0 - disk.size.0));

    let from = std::mem::replace(&mut disk.location, plain("new.disk0"));
    let rename = DiskRename { disk: disk.clone(), from, owner: "other".parse().ok() };
    storage.capabilities().rename.expect("can rename").rename(&rename).await.expect("renamed");
    let device = storage.attach(&disk).await.expect("attached");
    assert_eq!(device, Device::Path("/dev/xenvg/new.disk0".into()));

    let snapshots = storage.capabilities().snapshot.expect("has snapshots");
    let snapshot = snapshots.snapshot(&disk, DiskUuid(Uuid::from_u128(2))).await.expect("taken");
    assert_eq!(storage.list_disk_problems().await.expect("listed"), []);
    remove(&storage, &snapshot).await;
    remove(&storage, &disk).await;

    disk.size = MiB(1 << 20);
    let error = storage.create(&new_disk(&disk)).await.expect_err("is too large");
    assert!(error.to_string().contains("not enough free space"), "{error}");
    session.finish();
}

#[tokio::test]
async fn the_life_of_a_thin_volume() {
    let session = Session::start("thin", &["lvm2", "thin-provisioning-tools"]).await;
    let storage = ThinStorage::new(Arc::new(LvmStorage::new(session.clone())));
    let mut disk = volume(3, DiskLocation::Thin { group: "xenvg".into(), name: "t.disk0".into() });

    create_and_grow(&storage, &mut disk).await;
    snapshot_and_revert(&storage, &disk).await;
    track_changes(&session, &storage, &disk).await;
    remove(&storage, &disk).await;
    session.finish();
}

/// Creating a disk writes to its device, so only the lab can do that.
#[tokio::test]
async fn the_checks_of_a_san() {
    let session = Session::start("san", &["lvm2"]).await;
    let storage = crate::san::start(session.clone(), session.directory());
    let pool = |name| StoragePool::named(DiskTemplate::San, name);
    for (name, reason) in [("xenvg", "has other volumes"), ("gone", "log in to the SAN")] {
        let error = storage.pool_space(&pool(name)).await.expect_err("is refused");
        assert!(error.to_string().contains(reason), "{error}");
    }

    let location = DiskLocation::San { group: "san".into(), name: "a.disk0".into() };
    let disk = Volume { size: MiB(1 << 20), ..volume(4, location) };
    let error = storage.create(&new_disk(&disk)).await.expect_err("is too large");
    assert!(error.to_string().contains("not enough free space"), "{error}");
    remove(&*storage, &disk).await;

    let mut report = HealthReport::default();
    storage.check_health(&HealthCheck::default(), &pool("san"), &mut report).await.expect("usable");
    assert_eq!((report.problems, report.san_devices.len()), (vec![], 1));
    session.finish();
}
