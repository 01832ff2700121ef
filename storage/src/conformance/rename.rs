//! Conformance tests for storage backends that can rename disks.

use gantry_model::config::Volume;
use gantry_model::errors::FaultCode;
use gantry_model::rpc::calls::{DiskRename, Recovery};

use super::{
    SIZE, StorageFixture, bootable_image, create_disk, done, exists, owner, read_content,
    write_image,
};
use crate::contract::DiskIntent;
use crate::error::StorageError;

/// Generates one test per case, like [`conformance_tests!`](crate::conformance_tests).
#[macro_export]
macro_rules! rename_tests {
    ($fixture:expr $(, ignore = $reason:literal)?) => {
        $crate::conformance_cases! { [$fixture $(, ignore = $reason)?]; conformance::rename:
            a_renamed_disk_keeps_its_content
            renaming_to_an_existing_name_is_refused
            an_interrupted_rename_is_recovered
        }
    };
}

async fn rename(fixture: &dyn StorageFixture, rename: &DiskRename) -> Result<(), StorageError> {
    let storage = fixture.storage();
    storage.capabilities().rename.expect("supports renaming").rename(rename).await
}

/// A request to move the disk at `old`'s location to `new`'s location.
fn rename_request(old: &Volume, new: &Volume) -> DiskRename {
    DiskRename { disk: new.clone(), from: old.location.clone(), owner: Some(owner()) }
}

/// Renaming is idempotent, and the reverse rename restores the original state.
pub async fn a_renamed_disk_keeps_its_content(fixture: &mut dyn StorageFixture) {
    let old = create_disk(fixture).await;
    let new = fixture.disk(SIZE);
    let system = bootable_image(b's', 1000);
    let image = fixture.create_image_file(&system);
    write_image(fixture, &old, &image).await.expect("written");
    for _ in 0..2 {
        rename(fixture, &rename_request(&old, &new)).await.expect("renaming is idempotent");
        assert!(exists(fixture, &new).await && !exists(fixture, &old).await);
    }
    if let Some(bytes) = read_content(fixture, &new).await {
        assert!(bytes.starts_with(&system));
    }
    let back = DiskRename { owner: None, ..rename_request(&new, &old) };
    rename(fixture, &back).await.expect("renamed back");
    assert!(exists(fixture, &old).await && !exists(fixture, &new).await);
}

/// A rename never overwrites a disk, and fails if the source does not exist.
pub async fn renaming_to_an_existing_name_is_refused(fixture: &mut dyn StorageFixture) {
    let source = create_disk(fixture).await;
    let existing = create_disk(fixture).await;
    let error = rename(fixture, &rename_request(&source, &existing)).await.expect_err("taken");
    assert_eq!(error.code(), FaultCode::AlreadyExists, "{error}");
    assert!(exists(fixture, &source).await && exists(fixture, &existing).await);
    let missing = fixture.disk(SIZE);
    let free = fixture.disk(SIZE);
    let error = rename(fixture, &rename_request(&missing, &free)).await.expect_err("no disk");
    assert_eq!(error.code(), FaultCode::WrongState, "{error}");
}

/// Recovery reports `NotStarted` before the rename and `Done` after it.
pub async fn an_interrupted_rename_is_recovered(fixture: &mut dyn StorageFixture) {
    let old = create_disk(fixture).await;
    let new = fixture.disk(SIZE);
    let intent = rename_request(&old, &new);
    let recovered = fixture.storage().recover(DiskIntent::Rename(&intent)).await;
    assert_eq!(recovered, Recovery::NotStarted);
    rename(fixture, &intent).await.expect("renamed");
    fixture.restart();
    assert_eq!(fixture.storage().recover(DiskIntent::Rename(&intent)).await, done());
}
