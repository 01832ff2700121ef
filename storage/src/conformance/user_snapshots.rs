//! Conformance tests for storage backends with user snapshots.

use gantry_host::Device;
use gantry_model::config::Volume;
use gantry_model::errors::FaultCode;
use gantry_model::ids::SnapshotUuid;
use gantry_model::rpc::calls::TargetContent;

use super::{
    LARGER_SIZE, SIZE, StorageFixture, create_disk, create_disk_of_size, exists, fill, new_disk,
    read_content,
};
use crate::content::transfer::copy_range;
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
            an_open_snapshot_has_the_old_content
            a_clone_and_its_source_do_not_see_each_others_writes
            a_clone_outlives_the_snapshot_and_the_disk_of_its_source
            a_clone_of_a_clone_may_be_larger_than_its_source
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

/// Fills the new disk `clone` from a snapshot as a job does: with shared blocks if possible, or
/// else with a copy.
async fn fill_clone(storage: &dyn Storage, from: &Volume, id: SnapshotUuid, clone: &Volume) {
    let snapshots = user_snapshots(storage);
    let new = new_disk(clone);
    let is_shared = snapshots.share(from, Some(id), &new).await.expect("answers");
    assert_eq!(snapshots.share(from, Some(id), &new).await.expect("can be repeated"), is_shared);
    if is_shared {
        return;
    }
    let source = snapshots.open_snapshot(from, id).await.expect("opens");
    let Device::Path(target) = storage.attach(clone).await.expect("attaches") else {
        panic!("a disk with snapshots has data")
    };
    copy_range(&source, &target, 0..clone.size.bytes(), TargetContent::Unknown).expect("copied");
    snapshots.close_snapshot(from, id).await.expect("closes");
}

/// Opening and closing are idempotent, and closing needs no snapshot.
pub async fn an_open_snapshot_has_the_old_content(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let old = fill(fixture, &disk, b'o').await;
    let id = take_snapshot(fixture, &disk).await;
    fill(fixture, &disk, b'n').await;
    let storage = fixture.storage();
    let snapshots = user_snapshots(&*storage);
    for _ in 0..2 {
        let path = snapshots.open_snapshot(&disk, id).await.expect("opens");
        assert!(std::fs::read(path).expect("reads").starts_with(&old));
    }
    snapshots.close_snapshot(&disk, id).await.expect("closes");
    snapshots.discard(&disk, id).await.expect("removed");
    snapshots.close_snapshot(&disk, id).await.expect("is closed");
}

/// Shared blocks are copied on write, in both directions.
pub async fn a_clone_and_its_source_do_not_see_each_others_writes(
    fixture: &mut dyn StorageFixture,
) {
    let source = create_disk(fixture).await;
    let old = fill(fixture, &source, b'o').await;
    let id = take_snapshot(fixture, &source).await;
    let clone = create_disk(fixture).await;
    let storage = fixture.storage();
    fill_clone(&*storage, &source, id, &clone).await;
    let newer = fill(fixture, &source, b's').await;
    assert!(read_content(fixture, &clone).await.as_ref() == Some(&old));

    fill(fixture, &clone, b'c').await;
    storage.remove(&clone).await.expect("removed");
    assert!(read_content(fixture, &source).await == Some(newer));
    revert(fixture, &source, id).await;
    assert!(read_content(fixture, &source).await == Some(old));
}

/// Nothing that happens to the source is refused because of a clone, or harms the clone.
pub async fn a_clone_outlives_the_snapshot_and_the_disk_of_its_source(
    fixture: &mut dyn StorageFixture,
) {
    let source = create_disk(fixture).await;
    let empty = take_snapshot(fixture, &source).await;
    let content = fill(fixture, &source, b'o').await;
    let id = take_snapshot(fixture, &source).await;
    let clone = create_disk(fixture).await;
    let storage = fixture.storage();
    fill_clone(&*storage, &source, id, &clone).await;

    revert(fixture, &source, empty).await;
    user_snapshots(&*storage).discard(&source, id).await.expect("removed");
    for _ in 0..2 {
        storage.remove(&source).await.expect("removed");
    }
    assert!(!exists(fixture, &source).await);
    assert!(read_content(fixture, &clone).await == Some(content));
    storage.remove(&clone).await.expect("removed");
}

/// A disk may have grown since its snapshot was taken. Its clone has the new size.
pub async fn a_clone_of_a_clone_may_be_larger_than_its_source(fixture: &mut dyn StorageFixture) {
    let storage = fixture.storage();
    let mut disk = create_disk(fixture).await;
    let mut content = fill(fixture, &disk, b'o').await;
    for _ in 0..2 {
        let id = take_snapshot(fixture, &disk).await;
        let clone = create_disk_of_size(fixture, LARGER_SIZE).await;
        fill_clone(&*storage, &disk, id, &clone).await;
        disk = clone;
    }
    content.resize(usize::try_from(LARGER_SIZE.bytes()).expect("is small"), 0);
    assert!(read_content(fixture, &disk).await == Some(content));
}
