//! Conformance tests for storage backends with temporary snapshots.

use gantry_model::config::Volume;
use gantry_model::errors::FaultCode;
use gantry_model::ids::DiskUuid;
use gantry_model::units::MiB;

use super::{SIZE, StorageFixture, create_disk, create_disk_of_size, exists, fill, read_content};
use crate::error::StorageError;

/// Generates one test per case, like [`conformance_tests!`](crate::conformance_tests).
#[macro_export]
macro_rules! snapshot_tests {
    ($fixture:expr $(, ignore = $reason:literal)?) => {
        $crate::conformance_cases! { [$fixture $(, ignore = $reason)?]; conformance::snapshot:
            a_snapshot_survives_overwriting_the_whole_disk
            repeating_a_snapshot_returns_the_first_one
            removing_a_snapshot_leaves_its_disk
            a_snapshot_of_a_missing_disk_fails
        }
    };
}

async fn take_snapshot(
    fixture: &dyn StorageFixture,
    disk: &Volume,
    id: DiskUuid,
) -> Result<Volume, StorageError> {
    fixture.storage().capabilities().snapshot.expect("has snapshots").snapshot(disk, id).await
}

/// The size is a whole number of LVM extents, so rounding leaves no spare space.
pub async fn a_snapshot_survives_overwriting_the_whole_disk(fixture: &mut dyn StorageFixture) {
    let disk = create_disk_of_size(fixture, MiB(8)).await;
    let id = fixture.disk(SIZE).uuid;
    let old = fill(fixture, &disk, b'o').await;
    let snapshot = take_snapshot(fixture, &disk, id).await.expect("there is enough space");
    let new = fill(fixture, &disk, b'n').await;
    assert!(read_content(fixture, &snapshot).await == Some(old));
    assert!(read_content(fixture, &disk).await == Some(new));
}

/// The daemon repeats the request after a crash.
pub async fn repeating_a_snapshot_returns_the_first_one(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let id = fixture.disk(SIZE).uuid;
    let old = fill(fixture, &disk, b'o').await;
    let first = take_snapshot(fixture, &disk, id).await.expect("there is enough space");
    fill(fixture, &disk, b'n').await;
    fixture.restart();
    assert_eq!(take_snapshot(fixture, &disk, id).await.expect("exists"), first);
    assert!(read_content(fixture, &first).await == Some(old));
}

/// The disk keeps what was written after the snapshot.
pub async fn removing_a_snapshot_leaves_its_disk(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let id = fixture.disk(SIZE).uuid;
    let snapshot = take_snapshot(fixture, &disk, id).await.expect("there is enough space");
    let new = fill(fixture, &disk, b'n').await;
    fixture.storage().remove(&snapshot).await.expect("removed");
    assert!(!exists(fixture, &snapshot).await);
    assert!(read_content(fixture, &disk).await == Some(new));
}

/// The error has the same code as for other uses of a missing disk.
pub async fn a_snapshot_of_a_missing_disk_fails(fixture: &mut dyn StorageFixture) {
    let disk = fixture.disk(SIZE);
    let id = fixture.disk(SIZE).uuid;
    let error = take_snapshot(fixture, &disk, id).await.expect_err("no disk");
    assert_eq!(error.code(), FaultCode::WrongState, "{error}");
}
