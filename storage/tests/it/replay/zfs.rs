//! Replay tests of ZFS volumes. The lab has the empty pool `tank`.

use std::sync::Arc;

use gantry_host::Pool;
use gantry_model::config::DiskTemplate;
use gantry_model::config::disks::StoragePool;
use gantry_model::verify::{HealthCheck, HealthReport};
use gantry_storage::ZfsStorage;

use super::*;

fn in_pool(pool: &str) -> DiskLocation {
    DiskLocation::Zfs { pool: pool.into(), name: "a.disk0".into() }
}

#[tokio::test]
async fn the_life_of_a_zfs_volume() {
    let session = Session::start("zfs", &["zfsutils-linux"]).await;
    let storage = ZfsStorage::new(session.clone(), Arc::new(Pool))
        .with_rules_file(session.directory().join("udev.rules"));
    let mut disk = volume(1, in_pool("tank"));

    create_and_grow(&storage, &mut disk).await;
    storage.attach(&disk).await.expect("attached");
    snapshot_and_revert(&storage, &disk).await;

    let mut report = HealthReport::default();
    let pool = StoragePool::named(DiskTemplate::Zfs, "tank");
    storage.check_health(&HealthCheck::default(), &pool, &mut report).await.expect("usable");
    assert_eq!(report.problems, []);
    assert_eq!(report.leftovers[0].text, "volume tank/gantry/a.disk0 is unknown");
    remove(&storage, &disk).await;

    let error = storage.find(&volume(2, in_pool("gone"))).await.expect_err("cannot tell");
    assert!(error.to_string().contains("zpool import gone"), "{error}");
    session.finish();
}
