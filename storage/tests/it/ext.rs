//! The habits of public providers, with a provider that names its volumes after `VOL_CNAME`.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::{
    Command, CommandError, CommandRunner, Inline, Output, ProcessIdentity, RealRunner,
};
use gantry_model::config::{DiskLocation, Volume};
use gantry_model::errors::FaultCode;
use gantry_model::rpc::calls::Recovery;
use gantry_storage::conformance::new_disk;
use gantry_storage::{DiskIntent, ExtStorage, Storage};
use tempfile::TempDir;

use crate::replay::volume;

/// `attach` also succeeds for a missing volume, and fails while the file `busy` exists.
const SCRIPT: &str = r#"#!/bin/sh -e
volume=../${VOL_CNAME:-$VOL_NAME}
case ${0##*/} in
attach)
  [ ! -e ../busy ]
  if [ -e $volume ]; then printf '\nkvm:rbd:pool/image\n'; else echo /dev/missing; fi ;;
create) mkdir $volume ;;
snapshot) mkdir ../$VOL_SNAPSHOT_NAME ;;
remove) rmdir $volume ;;
esac
"#;

/// Runs the scripts, and answers for `rbd`, so that the volumes need no block device.
struct Runner;

impl CommandRunner for Runner {
    fn run(&self, command: Command) -> BoxFuture<'_, Result<Output, CommandError>> {
        let stdout = match command.line() {
            line if line.contains(" info ") => r#"{"size": 8388608}"#,
            line if line.contains(" diff ") => "[]",
            _ => return RealRunner.run(command),
        };
        Box::pin(async move { Ok(Output { stdout: stdout.into(), stderr: Vec::new() }) })
    }

    fn spawn_daemon(
        &self,
        _: Command,
        _: &Path,
    ) -> BoxFuture<'_, Result<ProcessIdentity, CommandError>> {
        unreachable!("a provider has no daemon")
    }
}

fn disk_named_root(number: u128) -> Volume {
    let location = DiskLocation::Ext {
        provider: "test".into(),
        name: format!("{number}.ext.disk0"),
        parameters: BTreeMap::from([("unlisted".into(), "1".into())]),
        userspace: true,
        label: Some("root".into()),
    };
    volume(number, location)
}

/// Returns a backend in which disk 1 has been created.
async fn provider() -> (TempDir, ExtStorage) {
    let dir = tempfile::tempdir().expect("created");
    let scripts = dir.path().join("test");
    std::fs::create_dir(&scripts).expect("created");
    std::fs::write(scripts.join("parameters.list"), "").expect("created");
    for name in ["attach", "create", "detach", "grow", "remove", "setinfo", "snapshot", "verify"] {
        std::fs::write(scripts.join(name), SCRIPT).expect("created");
        std::fs::set_permissions(scripts.join(name), PermissionsExt::from_mode(0o755))
            .expect("created");
    }
    let search_path = vec![dir.path().to_owned()];
    let markers = dir.path().join("markers");
    let storage = ExtStorage::new(Arc::new(Runner), Arc::new(Inline), search_path, markers);
    storage.create(&new_disk(&disk_named_root(1))).await.expect("created");
    (dir, storage)
}

#[tokio::test]
async fn a_volume_whose_device_is_missing_does_not_exist() {
    let (dir, storage) = provider().await;
    storage.remove(&disk_named_root(1)).await.unwrap();
    assert!(!dir.path().join("root").exists());
    assert!(storage.find(&disk_named_root(1)).await.unwrap().is_none());
}

#[tokio::test]
async fn the_volume_of_another_disk_is_neither_taken_nor_removed() {
    let (dir, storage) = provider().await;
    let second = new_disk(&disk_named_root(2));
    assert_eq!(storage.recover(DiskIntent::Create(&second)).await, Recovery::NotStarted);
    for _ in 0..2 {
        assert_eq!(storage.create(&second).await.unwrap_err().code(), FaultCode::AlreadyExists);
        storage.remove(&second.disk).await.unwrap();
    }
    assert!(dir.path().join("root").exists());
}

#[tokio::test]
async fn a_failed_creation_does_not_remove_a_volume_that_is_attached_elsewhere() {
    let (dir, storage) = provider().await;
    std::fs::write(dir.path().join("busy"), "").unwrap();
    storage.create(&new_disk(&disk_named_root(2))).await.unwrap_err();
    storage.remove(&disk_named_root(2)).await.unwrap();
    assert!(dir.path().join("root").exists());
}

#[tokio::test]
async fn undoing_a_creation_that_never_arrived_keeps_the_volume_of_another_disk() {
    let (dir, storage) = provider().await;
    storage.undo_create(&disk_named_root(2)).await.unwrap();
    assert!(dir.path().join("root").exists());
}

/// Leaves the markers of a daemon that has died while the script `create` was due or running.
fn interrupt_creation(dir: &TempDir, disk: &Volume) {
    for marker in ["claimed", "not-created"] {
        std::fs::write(dir.path().join(format!("markers/{}.{marker}", disk.uuid)), "")
            .expect("written");
    }
}

#[tokio::test]
async fn an_interrupted_creation_neither_takes_nor_removes_a_volume_that_may_be_foreign() {
    let (dir, storage) = provider().await;
    let second = new_disk(&disk_named_root(2));
    interrupt_creation(&dir, &second.disk);
    assert_eq!(storage.create(&second).await.unwrap_err().code(), FaultCode::AlreadyExists);
    storage.undo_create(&second.disk).await.unwrap();
    assert!(dir.path().join("root").exists());
}

#[tokio::test]
async fn an_interrupted_creation_takes_the_volume_that_has_its_unique_name() {
    let (dir, storage) = provider().await;
    let mut disk = disk_named_root(2);
    if let DiskLocation::Ext { label, .. } = &mut disk.location {
        *label = None;
    }
    interrupt_creation(&dir, &disk);
    std::fs::create_dir(dir.path().join("2.ext.disk0")).unwrap();
    storage.create(&new_disk(&disk)).await.unwrap();
}

#[tokio::test]
async fn undoing_a_creation_removes_its_volume() {
    let (dir, storage) = provider().await;
    storage.undo_create(&disk_named_root(1)).await.unwrap();
    assert!(!dir.path().join("root").exists());
}

#[tokio::test]
async fn removing_a_snapshot_keeps_its_origin() {
    let (dir, storage) = provider().await;
    let snapshots = storage.capabilities().snapshot.unwrap();
    let snapshot = snapshots.snapshot(&disk_named_root(1), disk_named_root(2).uuid).await.unwrap();
    assert!(dir.path().join("1.ext.disk0.snap").exists());
    storage.remove(&snapshot).await.unwrap();
    assert!(dir.path().join("root").exists());
}
