//! The conformance suite for storage backends that can grow disks.

use gantry_model::config::Volume;
use gantry_model::errors::FaultCode;
use gantry_model::rpc::calls::{DiskGrow, Recovery};

use super::{Bench, LARGER, SIZE, bootable, content, made, write_image};
use crate::contract::{Allocated, DiskIntent};
use crate::error::StorageError;

/// Generates one test per case, like [`conformance_tests!`](crate::conformance_tests).
#[macro_export]
macro_rules! growth_tests {
    ($bench:expr $(, ignore = $reason:literal)?) => {
        $crate::conformance_cases! { [$bench $(, ignore = $reason)?]; conformance::growth:
            a_grown_disk_keeps_its_content_and_the_rest_is_as_reported
            a_disk_never_shrinks
            a_disk_that_does_not_exist_does_not_grow
            a_grown_disk_can_be_used_by_a_guest_that_was_described_before
            a_lost_growth_is_resolved
        }
    };
}

/// Generates the test for a backend that grows disks and knows its free space.
#[macro_export]
macro_rules! growth_capacity_tests {
    ($bench:expr $(, ignore = $reason:literal)?) => {
        $crate::conformance_cases! { [$bench $(, ignore = $reason)?]; conformance::growth:
            a_growth_without_room_leaves_the_disk_as_it_was
        }
    };
}

async fn grow(bench: &dyn Bench, disk: &Volume) -> Result<Allocated, StorageError> {
    let storage = bench.storage();
    let grow = storage.capabilities().grow.expect("its disks can grow");
    grow.grow(disk).await
}

async fn size(bench: &dyn Bench, disk: &Volume) -> u64 {
    bench.storage().find(disk).await.expect("asks").expect("exists").size_bytes
}

/// Growing changes only the size.
pub async fn a_grown_disk_keeps_its_content_and_the_rest_is_as_reported(bench: &mut dyn Bench) {
    let disk = made(bench).await;
    let system = bootable(b's', SIZE.bytes() as usize);
    let image = bench.image(&system);
    write_image(bench, &disk, &image).await.expect("written");
    let grown = Volume { size: LARGER, ..disk };
    let added = grow(bench, &grown).await.expect("has room");
    assert!(size(bench, &grown).await >= LARGER.bytes());
    assert_eq!(size(bench, &grown).await, added.size_bytes);
    if let Some(bytes) = content(bench, &grown).await {
        let (kept, rest) = bytes.split_at(system.len());
        assert!(kept == system);
        assert!(!added.reads_as_zeros || rest.iter().all(|byte| *byte == 0));
    }
}

/// A repeated or outdated request to grow does not shrink the disk.
pub async fn a_disk_never_shrinks(bench: &mut dyn Bench) {
    let disk = made(bench).await;
    let grown = Volume { size: LARGER, ..disk.clone() };
    for wanted in [&grown, &grown, &disk] {
        grow(bench, wanted).await.expect("is large enough");
        assert!(size(bench, &grown).await >= LARGER.bytes());
    }
}

/// Growing is all or nothing.
pub async fn a_growth_without_room_leaves_the_disk_as_it_was(bench: &mut dyn Bench) {
    let disk = made(bench).await;
    let before = size(bench, &disk).await;
    let too_large = Volume { size: bench.too_large().size, ..disk.clone() };
    let error = grow(bench, &too_large).await.expect_err("no room");
    assert!(matches!(error, StorageError::NoSpace { .. }), "{error}");
    assert_eq!(size(bench, &disk).await, before);
}

/// Growing does not create a missing disk.
pub async fn a_disk_that_does_not_exist_does_not_grow(bench: &mut dyn Bench) {
    let never_made = bench.disk(SIZE);
    let error = grow(bench, &never_made).await.expect_err("no disk");
    assert_eq!(error.code(), FaultCode::WrongState, "{error}");
    assert!(bench.storage().find(&never_made).await.expect("asks").is_none());
}

/// A node may restart a guest with its last description, from before the disk grew.
pub async fn a_grown_disk_can_be_used_by_a_guest_that_was_described_before(bench: &mut dyn Bench) {
    let disk = made(bench).await;
    grow(bench, &Volume { size: LARGER, ..disk.clone() }).await.expect("has room");
    let storage = bench.storage();
    storage.attach(&disk).await.expect("is larger");
    storage.detach(&disk).await.expect("detaches");
}

/// Recovery tells whether a disk has been grown.
pub async fn a_lost_growth_is_resolved(bench: &mut dyn Bench) {
    let disk = Volume { size: LARGER, ..made(bench).await };
    let intent = DiskGrow { disk: disk.clone() };
    let storage = bench.storage();
    assert_eq!(storage.recover(DiskIntent::Grow(&intent)).await, Recovery::NotStarted);
    grow(bench, &disk).await.expect("has room");
    bench.restart();
    let recovered = bench.storage().recover(DiskIntent::Grow(&intent)).await;
    assert!(matches!(recovered, Recovery::Done(_)), "{recovered:?}");
}
