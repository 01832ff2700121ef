//! Replay tests of Ceph, Gluster and the lab's external storage provider.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use gantry_host::{Command, CommandRunner, Inline, RbdImage, RealRunner};
use gantry_model::verify::{HealthCheck, HealthReport};
use gantry_storage::{AllowedPaths, ExtStorage, GlusterStorage, RbdStorage};

use super::*;

fn image_in(pool: &str) -> Volume {
    let location = DiskLocation::Rbd {
        pool: pool.into(),
        namespace: "guests".into(),
        name: "a.rbd.disk0".into(),
        user: "admin".into(),
        userspace: false,
    };
    volume(1, location)
}

#[tokio::test]
async fn the_life_of_an_rbd_image() {
    let session = Session::start("rbd", &["ceph-common"]).await;
    let storage = RbdStorage::new(session.clone());
    let mut disk = image_in("rbd");

    storage.find(&image_in("missing")).await.expect_err("a missing pool is not a missing image");
    create_and_grow(&storage, &mut disk).await;
    for _ in 0..2 {
        assert_eq!(storage.attach(&disk).await.expect("mapped"), Device::Path("/dev/rbd0".into()));
    }
    snapshot_and_revert(&storage, &disk).await;
    track_changes(&session, &storage, &disk).await;
    remove(&storage, &disk).await;
    session.finish();
}

/// The lab's small Ceph has no manager, and therefore no figures on its pools.
#[tokio::test]
async fn the_checks_of_a_ceph_pool() {
    let session = Session::start("rbd-pool", &["ceph-common"]).await;
    let storage = RbdStorage::new(session.clone());
    let check = HealthCheck::default();
    let mut report = HealthReport::default();

    let pool = image_in("rbd").location.storage_pool();
    storage.check_health(&check, &pool, &mut report).await.expect("it can hold disks");
    let texts: Vec<_> = report.problems.iter().map(|problem| &problem.text).collect();
    assert_eq!(texts, ["the free space of Ceph pool rbd is unknown"]);

    let missing = image_in("missing").location.storage_pool();
    let error = storage.pool_space(&missing).await.expect_err("it does not exist");
    assert!(error.to_string().contains("the pool does not exist"), "{error}");
    session.finish();
}

#[tokio::test]
async fn the_life_of_a_file_in_gluster() {
    let session = Session::start("gluster", &["glusterfs-client"]).await;
    let directory = session.directory().display();
    let allowed = session.directory().join("allowed");
    std::fs::write(&allowed, format!("{directory}\n")).expect("written");
    let storage =
        GlusterStorage::new(session.clone(), Arc::new(Inline), AllowedPaths::new(allowed));
    let path_in = |name: &str| format!("{directory}/{name}/ganeti/a.0");
    let file_in = |host: &str, name: &str| {
        let path = path_in(name);
        volume(
            1,
            DiskLocation::Gluster { host: host.into(), port: 24_007, volume: name.into(), path },
        )
    };
    let mut disk = file_in("lab1", "gv0");

    storage.create(&new_disk(&file_in("lab1", "missing"))).await.expect_err("cannot be mounted");
    create_and_grow(&storage, &mut disk).await;
    assert_eq!(storage.attach(&disk).await.expect("attached"), Device::Path(path_in("gv0").into()));
    storage.find(&file_in("lab2", "gv0")).await.expect_err("another server is mounted there");
    remove(&storage, &disk).await;

    if session.is_recording() {
        let unmount = Command::new("/bin/umount").arg(session.directory().join("gv0"));
        RealRunner.run(unmount).await.expect("unmounted");
    }
    session.finish();
}

/// The provider stores this volume in Ceph and prints its URI, because a block device would not
/// exist during a replay.
#[tokio::test]
async fn the_life_of_a_volume_of_a_provider() {
    let session = Session::start("ext", &["ceph-common"]).await;
    let provider = session.directory().join("lab");
    std::fs::create_dir(&provider).expect("created");
    std::fs::write(provider.join("parameters.list"), "dir Where the files are\n").expect("written");
    for name in ["attach", "create", "detach", "grow", "remove", "setinfo", "verify"] {
        let script = provider.join(name);
        std::fs::write(&script, include_str!("../../../../tests/lab/provider")).expect("written");
        std::fs::set_permissions(script, PermissionsExt::from_mode(0o755)).expect("changed");
    }
    let search_path = vec![session.directory().to_owned()];
    let attached = session.directory().join("attached");
    let storage = ExtStorage::new(session.clone(), Arc::new(Inline), search_path, attached);
    let location = DiskLocation::Ext {
        provider: "lab".into(),
        name: "a.ext.disk0".into(),
        parameters: BTreeMap::from([("dir".into(), "ceph".into())]),
        userspace: true,
        label: Some("root".into()),
    };
    let mut disk = volume(1, location);

    create_and_grow(&storage, &mut disk).await;
    let image = RbdImage::from_uri("rbd:rbd/a.ext.disk0:id=admin").expect("valid");
    assert_eq!(storage.attach_for_guest(&disk).await.expect("attached"), Device::Rbd(image));
    remove(&storage, &disk).await;
    session.finish();
}
