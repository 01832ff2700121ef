//! Conformance tests for storage backends with user snapshots.

use gantry_model::config::Volume;
use gantry_model::errors::FaultCode;
use gantry_model::ids::SnapshotUuid;

use super::{LARGER_SIZE, SIZE, StorageFixture, create_disk, exists, fill, new_disk, read_content};
use crate::contract::Storage;
use crate::contract::user_snapshots::UserSnapshots;

/// Generates one test per case, like [`conformance_tests!`](crate::conformance_tests).
#[macro_export]
macro_rules! user_snapshot_tests {
    ($fixture:expr $(, ignore = $reason:literal)?) => {
        $crate::conformance_cases! { [$fixture $(, ignore = $reason)?]; conformance::user_snapshots:
            a_disk_goes_back_and_forth_between_its_snapshots
            a_reverted_disk_keeps_its_size
            a_discarded_snapshot_is_missing_and_its_disk_stays
            snapshots_are_removed_with_their_disk
        }
    };
}

fn user_snapshots(storage: &dyn Storage) -> &dyn UserSnapshots {
    storage.capabilities().user_snapshots.expect("supports user snapshots")
}

async fn take_snapshot(fixture: &mut dyn StorageFixture, disk: &Volume) -> SnapshotUuid {
    let id = SnapshotUuid(fixture.disk(SIZE).uuid.0);
    let storage = fixture.storage();
    user_snapshots(&*storage).prepare(disk, id).await.expect("there is enough space");
    user_snapshots(&*storage).take(disk, id).await.expect("taken");
    id
}

async fn revert(fixture: &dyn StorageFixture, disk: &Volume, id: SnapshotUuid) {
    user_snapshots(&*fixture.storage()).revert(&new_disk(disk), id).await.expect("reverted");
}

/// A revert keeps the snapshot that it restores, and all later snapshots.
pub async fn a_disk_goes_back_and_forth_between_its_snapshots(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let first = (fill(fixture, &disk, b'1').await, take_snapshot(fixture, &disk).await);
    let second = (fill(fixture, &disk, b'2').await, take_snapshot(fixture, &disk).await);
    for (bytes, id) in [&first, &second, &first] {
        revert(fixture, &disk, *id).await;
        assert!(read_content(fixture, &disk).await.as_ref() == Some(bytes));
        fill(fixture, &disk, b'x').await;
    }
}

/// The configuration records only the current size, so a revert must not shrink the disk.
pub async fn a_reverted_disk_keeps_its_size(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let mut old = fill(fixture, &disk, b'o').await;
    let id = take_snapshot(fixture, &disk).await;
    let grown = Volume { size: LARGER_SIZE, ..disk };
    fixture
        .storage()
        .capabilities()
        .grow
        .expect("can grow")
        .grow(&grown)
        .await
        .expect("there is enough space");
    fill(fixture, &grown, b'n').await;
    revert(fixture, &grown, id).await;
    old.resize(usize::try_from(LARGER_SIZE.bytes()).expect("is small"), 0);
    assert!(read_content(fixture, &grown).await == Some(old));
}

/// Discarding a snapshot is idempotent.
pub async fn a_discarded_snapshot_is_missing_and_its_disk_stays(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let storage = fixture.storage();
    let id = take_snapshot(fixture, &disk).await;
    let new = fill(fixture, &disk, b'n').await;
    user_snapshots(&*storage).check(&disk, id).await.expect("exists");
    for _ in 0..2 {
        user_snapshots(&*storage).discard(&disk, id).await.expect("removed");
    }
    let error = user_snapshots(&*storage).check(&disk, id).await.expect_err("is gone");
    assert_eq!(error.code(), FaultCode::WrongState, "{error}");
    assert!(read_content(fixture, &disk).await == Some(new));
}

/// Removing a disk leaves no orphaned snapshots.
pub async fn snapshots_are_removed_with_their_disk(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let storage = fixture.storage();
    let id = take_snapshot(fixture, &disk).await;
    storage.remove(&disk).await.expect("removed");
    assert!(!exists(fixture, &disk).await);
    user_snapshots(&*storage).check(&disk, id).await.expect_err("is gone");
}
