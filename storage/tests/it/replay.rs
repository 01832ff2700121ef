//! Tests of the backends against recordings of their real tools; see `gantry_replay`.

mod drbd;
mod lvm;
mod shared;
mod zfs;

use std::io::{Seek, SeekFrom, Write};
use std::ops::Range;

use gantry_host::Device;
use gantry_model::config::{DiskLocation, DiskMode, Volume};
use gantry_model::ids::{DiskUuid, InstanceUuid, SnapshotUuid};
use gantry_model::units::MiB;
use gantry_replay::Session;
use gantry_storage::Storage;
use gantry_storage::conformance::new_disk;
use uuid::Uuid;

pub(crate) fn volume(number: u128, location: DiskLocation) -> Volume {
    Volume {
        uuid: DiskUuid(Uuid::from_u128(number)),
        instance: InstanceUuid(Uuid::nil()),
        index: 0,
        size: MiB(8),
        mode: DiskMode::Rw,
        replica: None,
        firmware: None,
        location,
    }
}

async fn size(storage: &dyn Storage, disk: &Volume) -> Option<MiB> {
    let found = storage.find(disk).await.expect("the tool answers");
    found.map(|found| MiB::from_bytes_floor(found.size_bytes))
}

/// Each call is repeated, as it is after a crash.
async fn create_and_grow(storage: &dyn Storage, disk: &mut Volume) {
    assert_eq!(size(storage, disk).await, None);
    for _ in 0..2 {
        storage.create(&new_disk(disk)).await.expect("created");
    }
    assert_eq!(size(storage, disk).await, Some(disk.size));
    disk.size = MiB(16);
    for _ in 0..2 {
        storage.capabilities().grow.expect("can grow").grow(disk).await.expect("grown");
    }
    assert_eq!(size(storage, disk).await, Some(disk.size));
}

async fn remove(storage: &dyn Storage, disk: &Volume) {
    storage.detach(disk).await.expect("detached");
    for _ in 0..2 {
        storage.remove(disk).await.expect("removed");
    }
    assert_eq!(size(storage, disk).await, None);
}

async fn snapshot_and_revert(storage: &dyn Storage, disk: &Volume) {
    let snapshots = storage.capabilities().user_snapshots.expect("has snapshots");
    let id = SnapshotUuid(Uuid::from_u128(7));
    snapshots.prepare(disk, id).await.expect("prepared");
    snapshots.take(disk, id).await.expect("taken");
    snapshots.check(disk, id).await.expect("exists");
    snapshots.revert(&new_disk(disk), id).await.expect("reverted");
    snapshots.discard(disk, id).await.expect("discarded");
    snapshots.check(disk, id).await.expect_err("is gone");
}

/// Leaves one checkpoint behind, so that removing the disk has to clean it up.
async fn track_changes(session: &Session, storage: &dyn Storage, disk: &Volume) {
    const WRITTEN: Range<u64> = 0x40_0000..0x41_0000;
    let checkpoints = storage.capabilities().checkpoints.expect("tracks changes");
    let Device::Path(device) = storage.attach(disk).await.expect("attached") else {
        panic!("it is not a block device");
    };
    checkpoints.create_checkpoint(disk, "old").await.expect("marked");
    if session.is_recording() {
        let mut device = std::fs::File::options().write(true).open(device).expect("opens");
        device.seek(SeekFrom::Start(WRITTEN.start)).expect("seeks");
        device.write_all(&vec![1; WRITTEN.count()]).expect("written");
        device.sync_all().expect("flushed");
    }
    checkpoints.create_checkpoint(disk, "new").await.expect("marked");
    assert_eq!(
        checkpoints.changed_ranges(disk, ["old", "new"]).await.expect("compared"),
        [WRITTEN]
    );
    assert!(checkpoints.open_checkpoint(disk, "new").await.expect("opened").starts_with("/dev"));
    checkpoints.close_checkpoint(disk, "new").await.expect("closed");
    checkpoints.remove_checkpoint(disk, "old").await.expect("removed");
    assert_eq!(checkpoints.list_checkpoints(disk).await.expect("listed"), ["new"]);
}
