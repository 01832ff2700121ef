//! Conformance tests for storage backends with temporary snapshots.

use gantry_model::config::Volume;
use gantry_model::errors::FaultCode;
use gantry_model::ids::DiskUuid;
use gantry_model::units::MiB;

use super::{Bench, SIZE, content, exists, fill, made, made_of};
use crate::error::StorageError;

/// Generates one test per case, like [`conformance_tests!`](crate::conformance_tests).
#[macro_export]
macro_rules! snapshot_tests {
    ($bench:expr $(, ignore = $reason:literal)?) => {
        $crate::conformance_cases! { [$bench $(, ignore = $reason)?]; conformance::snapshot:
            a_snapshot_survives_overwriting_the_whole_disk
            a_repeated_snapshot_is_the_first_one
            removing_a_snapshot_leaves_its_disk
            a_missing_disk_has_no_snapshot
        }
    };
}

async fn take(bench: &dyn Bench, disk: &Volume, id: DiskUuid) -> Result<Volume, StorageError> {
    bench.storage().capabilities().snapshot.expect("has snapshots").snapshot(disk, id).await
}

/// The size is a whole number of LVM extents, so rounding leaves no spare space.
pub async fn a_snapshot_survives_overwriting_the_whole_disk(bench: &mut dyn Bench) {
    let disk = made_of(bench, MiB(8)).await;
    let id = bench.disk(SIZE).uuid;
    let old = fill(bench, &disk, b'o').await;
    let snapshot = take(bench, &disk, id).await.expect("has room");
    let new = fill(bench, &disk, b'n').await;
    assert!(content(bench, &snapshot).await == Some(old));
    assert!(content(bench, &disk).await == Some(new));
}

/// The daemon repeats the request after a crash.
pub async fn a_repeated_snapshot_is_the_first_one(bench: &mut dyn Bench) {
    let disk = made(bench).await;
    let id = bench.disk(SIZE).uuid;
    let old = fill(bench, &disk, b'o').await;
    let first = take(bench, &disk, id).await.expect("has room");
    fill(bench, &disk, b'n').await;
    bench.restart();
    assert_eq!(take(bench, &disk, id).await.expect("exists"), first);
    assert!(content(bench, &first).await == Some(old));
}

/// The disk keeps what was written after the snapshot.
pub async fn removing_a_snapshot_leaves_its_disk(bench: &mut dyn Bench) {
    let disk = made(bench).await;
    let id = bench.disk(SIZE).uuid;
    let snapshot = take(bench, &disk, id).await.expect("has room");
    let new = fill(bench, &disk, b'n').await;
    bench.storage().remove(&snapshot).await.expect("removed");
    assert!(!exists(bench, &snapshot).await);
    assert!(content(bench, &disk).await == Some(new));
}

/// The error has the same code as for other uses of a missing disk.
pub async fn a_missing_disk_has_no_snapshot(bench: &mut dyn Bench) {
    let disk = bench.disk(SIZE);
    let id = bench.disk(SIZE).uuid;
    let error = take(bench, &disk, id).await.expect_err("no disk");
    assert_eq!(error.code(), FaultCode::WrongState, "{error}");
}
