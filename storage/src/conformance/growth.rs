//! The conformance suite for storage backends that can grow disks.

use gantry_model::config::Volume;
use gantry_model::errors::FaultCode;
use gantry_model::rpc::calls::{DiskGrow, Recovery};

use super::{
    LARGER_SIZE, SIZE, StorageFixture, bootable_image, create_disk, read_content, write_image,
};
use crate::contract::{AllocatedSpace, DiskIntent};
use crate::error::StorageError;

/// Generates one test per case, like [`conformance_tests!`](crate::conformance_tests).
#[macro_export]
macro_rules! growth_tests {
    ($fixture:expr $(, ignore = $reason:literal)?) => {
        $crate::conformance_cases! { [$fixture $(, ignore = $reason)?]; conformance::growth:
            a_grown_disk_keeps_its_content_and_the_rest_is_as_reported
            a_disk_never_shrinks
            a_disk_that_does_not_exist_does_not_grow
            a_grown_disk_attaches_with_its_old_size
            a_lost_growth_is_resolved
        }
    };
}

/// Generates the test for a backend that grows disks and knows its free space.
#[macro_export]
macro_rules! growth_capacity_tests {
    ($fixture:expr $(, ignore = $reason:literal)?) => {
        $crate::conformance_cases! { [$fixture $(, ignore = $reason)?]; conformance::growth:
            growing_without_space_leaves_the_disk_unchanged
        }
    };
}

async fn grow(fixture: &dyn StorageFixture, disk: &Volume) -> Result<AllocatedSpace, StorageError> {
    let storage = fixture.storage();
    let grow = storage.capabilities().grow.expect("its disks can grow");
    grow.grow(disk).await
}

async fn size(fixture: &dyn StorageFixture, disk: &Volume) -> u64 {
    fixture.storage().find(disk).await.expect("asks").expect("exists").size_bytes
}

/// Growing changes only the size.
pub async fn a_grown_disk_keeps_its_content_and_the_rest_is_as_reported(
    fixture: &mut dyn StorageFixture,
) {
    let disk = create_disk(fixture).await;
    let system = bootable_image(b's', SIZE.bytes() as usize);
    let image = fixture.create_image_file(&system);
    write_image(fixture, &disk, &image).await.expect("written");
    let grown = Volume { size: LARGER_SIZE, ..disk };
    let added = grow(fixture, &grown).await.expect("has room");
    assert!(size(fixture, &grown).await >= LARGER_SIZE.bytes());
    assert_eq!(size(fixture, &grown).await, added.size_bytes);
    if let Some(bytes) = read_content(fixture, &grown).await {
        let (kept, rest) = bytes.split_at(system.len());
        assert!(kept == system);
        assert!(!added.reads_as_zeros || rest.iter().all(|byte| *byte == 0));
    }
}

/// A repeated or outdated request to grow does not shrink the disk.
pub async fn a_disk_never_shrinks(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let grown = Volume { size: LARGER_SIZE, ..disk.clone() };
    for requested in [&grown, &grown, &disk] {
        grow(fixture, requested).await.expect("is large enough");
        assert!(size(fixture, &grown).await >= LARGER_SIZE.bytes());
    }
}

/// Growing is all or nothing.
pub async fn growing_without_space_leaves_the_disk_unchanged(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let before = size(fixture, &disk).await;
    let too_large = Volume { size: fixture.oversized_disk().size, ..disk.clone() };
    let error = grow(fixture, &too_large).await.expect_err("no room");
    assert!(matches!(error, StorageError::NoSpace { .. }), "{error}");
    assert_eq!(size(fixture, &disk).await, before);
}

/// Growing does not create a missing disk.
pub async fn a_disk_that_does_not_exist_does_not_grow(fixture: &mut dyn StorageFixture) {
    let never_created = fixture.disk(SIZE);
    let error = grow(fixture, &never_created).await.expect_err("no disk");
    assert_eq!(error.code(), FaultCode::WrongState, "{error}");
    assert!(fixture.storage().find(&never_created).await.expect("asks").is_none());
}

/// A node may restart a guest with its last description, from before the disk grew.
pub async fn a_grown_disk_attaches_with_its_old_size(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    grow(fixture, &Volume { size: LARGER_SIZE, ..disk.clone() }).await.expect("has room");
    let storage = fixture.storage();
    storage.attach(&disk).await.expect("is larger");
    storage.detach(&disk).await.expect("detaches");
}

/// Recovery tells whether a disk has been grown.
pub async fn a_lost_growth_is_resolved(fixture: &mut dyn StorageFixture) {
    let disk = Volume { size: LARGER_SIZE, ..create_disk(fixture).await };
    let intent = DiskGrow { disk: disk.clone() };
    let storage = fixture.storage();
    assert_eq!(storage.recover(DiskIntent::Grow(&intent)).await, Recovery::NotStarted);
    grow(fixture, &disk).await.expect("has room");
    fixture.restart();
    let recovered = fixture.storage().recover(DiskIntent::Grow(&intent)).await;
    assert!(matches!(recovered, Recovery::Done(_)), "{recovered:?}");
}
