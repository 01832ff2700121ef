//! Conformance tests for storage backends that can rename disks.

use gantry_model::config::Volume;
use gantry_model::errors::FaultCode;
use gantry_model::rpc::calls::{DiskRename, Recovery};

use super::{Bench, SIZE, bootable, content, done, exists, made, owner, write_image};
use crate::contract::DiskIntent;
use crate::error::StorageError;

/// Generates one test per case, like [`conformance_tests!`](crate::conformance_tests).
#[macro_export]
macro_rules! rename_tests {
    ($bench:expr $(, ignore = $reason:literal)?) => {
        $crate::conformance_cases! { [$bench $(, ignore = $reason)?]; conformance::rename:
            a_renamed_disk_keeps_its_content
            a_name_that_is_taken_is_refused
            a_lost_renaming_is_resolved
        }
    };
}

async fn rename(bench: &dyn Bench, rename: &DiskRename) -> Result<(), StorageError> {
    let storage = bench.storage();
    storage.capabilities().rename.expect("can do it").rename(rename).await
}

/// A request to move the disk at `old`'s location to `new`'s location.
fn renaming(old: &Volume, new: &Volume) -> DiskRename {
    DiskRename { disk: new.clone(), from: old.location.clone(), owner: Some(owner()) }
}

/// Renaming is idempotent, and the reverse rename restores the original state.
pub async fn a_renamed_disk_keeps_its_content(bench: &mut dyn Bench) {
    let old = made(bench).await;
    let new = bench.disk(SIZE);
    let system = bootable(b's', 1000);
    let image = bench.image(&system);
    write_image(bench, &old, &image).await.expect("written");
    for _ in 0..2 {
        rename(bench, &renaming(&old, &new)).await.expect("renamed, however often");
        assert!(exists(bench, &new).await && !exists(bench, &old).await);
    }
    if let Some(bytes) = content(bench, &new).await {
        assert!(bytes.starts_with(&system));
    }
    let back = DiskRename { owner: None, ..renaming(&new, &old) };
    rename(bench, &back).await.expect("renamed back");
    assert!(exists(bench, &old).await && !exists(bench, &new).await);
}

/// A rename never overwrites a disk, and fails if the source does not exist.
pub async fn a_name_that_is_taken_is_refused(bench: &mut dyn Bench) {
    let one = made(bench).await;
    let other = made(bench).await;
    let error = rename(bench, &renaming(&one, &other)).await.expect_err("taken");
    assert_eq!(error.code(), FaultCode::AlreadyExists, "{error}");
    assert!(exists(bench, &one).await && exists(bench, &other).await);
    let missing = bench.disk(SIZE);
    let free = bench.disk(SIZE);
    let error = rename(bench, &renaming(&missing, &free)).await.expect_err("no disk");
    assert_eq!(error.code(), FaultCode::WrongState, "{error}");
}

/// Recovery reports `NotStarted` before the rename and `Done` after it.
pub async fn a_lost_renaming_is_resolved(bench: &mut dyn Bench) {
    let old = made(bench).await;
    let new = bench.disk(SIZE);
    let intent = renaming(&old, &new);
    let recovered = bench.storage().recover(DiskIntent::Rename(&intent)).await;
    assert_eq!(recovered, Recovery::NotStarted);
    rename(bench, &intent).await.expect("renamed");
    bench.restart();
    assert_eq!(bench.storage().recover(DiskIntent::Rename(&intent)).await, done());
}
