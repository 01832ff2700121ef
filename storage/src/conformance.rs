//! The conformance suite that every storage backend must pass.
//!
//! A backend implements [`StorageFixture`] and calls
//! [`conformance_tests!`](crate::conformance_tests), which generates one test per case. Disk
//! content is only checked for backends that store real data. Optional capabilities have their own
//! suites: [`growth_tests!`](crate::growth_tests), [`rename_tests!`](crate::rename_tests),
//! [`snapshot_tests!`](crate::snapshot_tests).

pub mod growth;
pub mod mirror;
pub mod rename;
pub mod snapshot;
pub mod user_snapshots;

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::{Device, ImagePaths, Pool};
use gantry_model::config::disks::StoragePool;
use gantry_model::config::{DiskLocation, DiskMode, MirrorRole, Volume};
use gantry_model::errors::FaultCode;
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::names::InstanceName;
use gantry_model::rpc::calls::{CallOutcome, DiskCreate, DiskRemove, Recovery};
use gantry_model::units::MiB;
use uuid::Uuid;

use crate::content::Content;
use crate::contract::{DiskIntent, Storage};
use crate::error::StorageError;

/// The fixture through which the suite tests a storage backend.
pub trait StorageFixture: Send {
    /// The storage under test.
    fn storage(&self) -> Arc<dyn Storage>;

    /// Describes a new disk of this size without creating it.
    fn disk(&mut self, size: MiB) -> Volume;

    /// Describes a disk that certainly exceeds the free space.
    fn oversized_disk(&mut self) -> Volume;

    /// Writes `bytes` to a new file on this node and returns its path.
    fn create_image_file(&mut self, bytes: &[u8]) -> PathBuf;

    /// Simulates a restart of the daemon: replaces the backend and keeps the stored disks.
    fn restart(&mut self);

    /// Leaves the disk in the state that a crash during its creation would leave.
    fn create_partially<'a>(&'a mut self, disk: &'a Volume) -> BoxFuture<'a, ()>;
}

/// Generates one test per case: `conformance_tests!(fixture)`, where `fixture()` returns a
/// [`StorageFixture`]. If the tests need a tool or a lab, append `, ignore = "needs LVM"`.
#[macro_export]
macro_rules! conformance_tests {
    ($fixture:expr $(, ignore = $reason:literal)?) => {
        $crate::conformance_cases! { [$fixture $(, ignore = $reason)?]; conformance:
            a_created_disk_has_its_full_size_and_is_as_reported
            creating_a_disk_again_keeps_its_content
            another_size_under_the_same_name_is_refused
            a_removed_disk_is_gone_and_stays_removed
            an_image_is_written_and_what_follows_it_stays
            an_image_that_does_not_fit_writes_nothing
            an_image_may_end_with_a_hole_inside_a_sector
            a_copy_has_the_content_of_its_source
            an_invalid_image_is_not_written
            a_wiped_range_reads_as_zeros
            wiping_outside_the_disk_is_rejected
            errors_name_missing_images_and_disks
            attach_and_detach_are_idempotent
            changes_survive_a_restart
            a_partly_created_disk_is_not_found
            a_lost_creation_is_resolved
            a_lost_removal_is_resolved
            free_space_does_not_exceed_total_space
            an_empty_disk_is_refused
        }
    };
}

/// Generates the tests for a backend that knows its free space.
#[macro_export]
macro_rules! capacity_tests {
    ($fixture:expr $(, ignore = $reason:literal)?) => {
        $crate::conformance_cases! { [$fixture $(, ignore = $reason)?]; conformance:
            a_creation_without_space_leaves_nothing
        }
    };
}

/// Used by [`conformance_tests!`](crate::conformance_tests) and the related macros.
#[doc(hidden)]
#[macro_export]
macro_rules! conformance_cases {
    ($fixture:tt; $($module:ident)::+: $($case:ident)*) => {
        $crate::conformance_cases! { @each $fixture [$($module)::+] $($case)* }
    };
    (@each $fixture:tt $module:tt $($case:ident)*) => {
        $($crate::conformance_cases! { @one $fixture $module $case })*
    };
    (@one [$fixture:expr $(, ignore = $reason:literal)?] [$($module:ident)::+] $case:ident) => {
        #[tokio::test]
        $(#[ignore = $reason])?
        async fn $case() {
            $crate::$($module)::+::$case(&mut ($fixture)()).await;
        }
    };
}

const SIZE: MiB = MiB(2);

/// A size that exceeds `SIZE` by more than any backend rounds up.
const LARGER_SIZE: MiB = MiB(SIZE.0 + 32);

/// Builds the call that creates `disk`.
#[must_use]
pub fn new_disk(disk: &Volume) -> DiskCreate {
    DiskCreate { disk: disk.clone(), owner: owner() }
}

/// Describes a disk of an `ext` provider, for [`StorageFixture::disk`]. Each `number` gives another
/// disk.
#[must_use]
pub fn provider_disk(provider: &str, number: u32, size: MiB) -> Volume {
    let uuid = DiskUuid(Uuid::from_u128(u128::from(number)));
    Volume {
        uuid,
        instance: InstanceUuid(Uuid::from_u128(1)),
        index: 0,
        size,
        mode: DiskMode::Rw,
        replica: None,
        firmware: None,
        location: DiskLocation::Ext {
            provider: provider.to_owned(),
            name: format!("{uuid}.ext.disk0"),
            parameters: std::collections::BTreeMap::new(),
            userspace: false,
            label: None,
        },
    }
}

/// The name of the instance that owns the test disks.
#[must_use]
pub fn owner() -> InstanceName {
    InstanceName::new("web1.example").expect("valid")
}

/// A [`Content`] that accepts images from any path.
#[must_use]
pub fn writer() -> Content {
    Content::new(Arc::new(Pool), ImagePaths::allow_all())
}

async fn write_image(
    fixture: &dyn StorageFixture,
    disk: &Volume,
    image: &Path,
) -> Result<(), StorageError> {
    writer().write_image(&*fixture.storage(), disk, image).await.map(drop)
}

/// Creates a disk that reads as zeros.
async fn create_disk_of_size(fixture: &mut dyn StorageFixture, size: MiB) -> Volume {
    let disk = fixture.disk(size);
    let storage = fixture.storage();
    let allocated = storage.create(&new_disk(&disk)).await.expect("has room");
    // Only a primary replica may be written to.
    if let Some(mirror) = storage.capabilities().mirror {
        mirror.set_role(&disk, MirrorRole::Primary, false).await.expect("is the only replica");
    }
    if storage.capabilities().recorder.is_none() && !allocated.reads_as_zeros {
        writer().wipe(&*storage, &disk, MiB(0), size).await.expect("wiped");
    }
    disk
}

async fn create_disk(fixture: &mut dyn StorageFixture) -> Volume {
    create_disk_of_size(fixture, SIZE).await
}

/// Overwrites a whole disk, and returns its new content.
async fn fill(fixture: &mut dyn StorageFixture, disk: &Volume, byte: u8) -> Vec<u8> {
    let bytes = bootable_image(byte, usize::try_from(disk.size.bytes()).expect("is small"));
    let image = fixture.create_image_file(&bytes);
    write_image(fixture, disk, &image).await.expect("written");
    bytes
}

async fn exists(fixture: &dyn StorageFixture, disk: &Volume) -> bool {
    fixture.storage().find(disk).await.expect("asks").is_some()
}

/// Reads a disk, without any padding that the backend added. `None` if it stores no real data.
async fn read_content(fixture: &dyn StorageFixture, disk: &Volume) -> Option<Vec<u8>> {
    let storage = fixture.storage();
    match storage.attach(disk).await.expect("attaches") {
        Device::Path(path) => {
            let mut bytes = Vec::new();
            let file = std::fs::File::open(path).expect("opens");
            file.take(disk.size.bytes()).read_to_end(&mut bytes).expect("reads");
            assert_eq!(bytes.len() as u64, disk.size.bytes());
            Some(bytes)
        }
        Device::Record | Device::Rbd(_) => {
            assert!(storage.capabilities().recorder.is_some());
            storage.detach(disk).await.expect("detaches");
            None
        }
    }
}

/// Returns a disk image filled with `byte`, with a boot signature. `length` must be at least 512.
#[must_use]
pub fn bootable_image(byte: u8, length: usize) -> Vec<u8> {
    let mut bytes = vec![byte; length];
    bytes[510..512].copy_from_slice(&[0x55, 0xaa]);
    bytes
}

fn done() -> Recovery {
    Recovery::Done(CallOutcome::default())
}

/// A new disk has its full size at once, and the backend reports its size and content correctly.
pub async fn a_created_disk_has_its_full_size_and_is_as_reported(fixture: &mut dyn StorageFixture) {
    let disk = fixture.disk(SIZE);
    let storage = fixture.storage();
    let allocated = storage.create(&new_disk(&disk)).await.expect("has room");
    let found = storage.find(&disk).await.expect("asks").expect("is there");
    assert_eq!(found.size_bytes, allocated.size_bytes);
    assert!((SIZE.bytes()..LARGER_SIZE.bytes()).contains(&found.size_bytes), "{found:?}");
    if allocated.reads_as_zeros
        && let Some(bytes) = read_content(fixture, &disk).await
    {
        assert!(bytes.iter().all(|byte| *byte == 0));
    }
}

/// Creation is idempotent.
pub async fn creating_a_disk_again_keeps_its_content(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let precious = bootable_image(b'p', 1000);
    let image = fixture.create_image_file(&precious);
    let storage = fixture.storage();
    write_image(fixture, &disk, &image).await.expect("written");
    storage.create(&new_disk(&disk)).await.expect("is there");
    if let Some(bytes) = read_content(fixture, &disk).await {
        assert!(bytes.starts_with(&precious));
    }
}

/// An existing disk with the same name but another size is not overwritten.
pub async fn another_size_under_the_same_name_is_refused(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let other = Volume { size: LARGER_SIZE, ..disk.clone() };
    let error = fixture.storage().create(&new_disk(&other)).await.expect_err("taken");
    assert_eq!(error.code(), FaultCode::AlreadyExists, "{error}");
    let error = fixture.storage().attach(&other).await.expect_err("not this disk");
    assert_eq!(error.code(), FaultCode::AlreadyExists, "{error}");
    assert!(exists(fixture, &disk).await);
}

/// Removal is idempotent and frees the name.
pub async fn a_removed_disk_is_gone_and_stays_removed(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let storage = fixture.storage();
    storage.remove(&disk).await.expect("removed");
    assert!(!exists(fixture, &disk).await);
    storage.remove(&disk).await.expect("is removed");
    let error = storage.attach(&disk).await.expect_err("gone");
    assert_eq!(error.code(), FaultCode::WrongState, "{error}");
    storage.create(&new_disk(&disk)).await.expect("the name is free again");
}

/// Creating a disk without enough free space fails with `NoSpace` and leaks nothing.
pub async fn a_creation_without_space_leaves_nothing(fixture: &mut dyn StorageFixture) {
    let disk = fixture.oversized_disk();
    let pool = disk.location.storage_pool();
    let storage = fixture.storage();
    let before = storage.pool_space(&pool).await.expect("measures").free;
    let error = storage.create(&new_disk(&disk)).await.expect_err("no room");
    assert!(matches!(error, StorageError::NoSpace { .. }), "{error}");
    assert_eq!(error.code(), FaultCode::InsufficientResources);
    assert!(!exists(fixture, &disk).await);
    let recovered = storage.recover(DiskIntent::Create(&new_disk(&disk))).await;
    assert_eq!(recovered, Recovery::NotStarted);
    let after = storage.pool_space(&pool).await.expect("measures").free;
    // Allow 64 MiB for other users of the file system; the failed disk must not take up space.
    assert!(after.0 + 64 >= before.0, "{before} free before, {after} after");
}

/// An image only overwrites the beginning of the disk.
pub async fn an_image_is_written_and_what_follows_it_stays(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let first = bootable_image(7, 3000);
    let second = bootable_image(8, 1000);
    let long = fixture.create_image_file(&first);
    let short = fixture.create_image_file(&second);
    write_image(fixture, &disk, &long).await.expect("written");
    write_image(fixture, &disk, &short).await.expect("written");
    if let Some(bytes) = read_content(fixture, &disk).await {
        assert_eq!(bytes[..1000], second);
        assert_eq!(bytes[1000..3000], first[1000..]);
        assert!(bytes[3000..].iter().all(|byte| *byte == 0));
    }
}

/// An oversized image is rejected before the first byte is written.
pub async fn an_image_that_does_not_fit_writes_nothing(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let image = fixture.create_image_file(&bootable_image(1, SIZE.bytes() as usize + 1));
    let error = write_image(fixture, &disk, &image).await.expect_err("too large");
    assert_eq!(error.code(), FaultCode::WrongInput, "{error}");
    if let Some(bytes) = read_content(fixture, &disk).await {
        assert!(bytes.iter().all(|byte| *byte == 0));
    }
}

/// Files that are not disk images, and images with a backing file, are rejected.
pub async fn an_invalid_image_is_not_written(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let with_backing_file = [b"QFI\xfb\0\0\0\x03\0\0\0\0\0\0\x02\0", &[0; 600][..]].concat();
    for (bytes, expected) in [(b"a text".to_vec(), "61 20 74"), (with_backing_file, "backing file")]
    {
        let image = fixture.create_image_file(&bytes);
        let error = write_image(fixture, &disk, &image).await.expect_err("no image");
        assert_eq!(error.code(), FaultCode::WrongInput, "{error}");
        assert!(error.to_string().contains(expected), "{error}");
    }
    if let Some(bytes) = read_content(fixture, &disk).await {
        assert!(bytes.iter().all(|byte| *byte == 0));
    }
}

/// Wiping zeroes the given range and leaves the rest unchanged.
pub async fn a_wiped_range_reads_as_zeros(fixture: &mut dyn StorageFixture) {
    let disk = create_disk_of_size(fixture, MiB(3)).await;
    let storage = fixture.storage();
    let written = bootable_image(7, MiB(3).bytes() as usize);
    let image = fixture.create_image_file(&written);
    write_image(fixture, &disk, &image).await.expect("written");
    // A caller that does not know the outcome repeats the call.
    for _ in 0..2 {
        writer().wipe(&*storage, &disk, MiB(1), MiB(1)).await.expect("wiped, however often");
    }
    if let Some(bytes) = read_content(fixture, &disk).await {
        let mib = MiB(1).bytes() as usize;
        let expected = [&written[..mib], &vec![0; mib], &written[2 * mib..]].concat();
        assert!(bytes == expected);
    }
}

/// Wiping fails for a range outside the disk and for a missing disk.
pub async fn wiping_outside_the_disk_is_rejected(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let storage = fixture.storage();
    for (offset, size) in [(0, SIZE.0 + 1), (SIZE.0, 1), (u64::MAX, 1)] {
        let error =
            writer().wipe(&*storage, &disk, MiB(offset), MiB(size)).await.expect_err("too far");
        assert_eq!(error.code(), FaultCode::WrongInput, "{error}");
    }
    let never_created = fixture.disk(SIZE);
    let error = writer().wipe(&*storage, &never_created, MiB(0), SIZE).await.expect_err("no disk");
    assert_eq!(error.code(), FaultCode::WrongState);
}

/// Errors name the missing image or disk.
pub async fn errors_name_missing_images_and_disks(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let image = fixture.create_image_file(&bootable_image(1, 512));
    let missing = image.with_file_name("missing.img");
    let error = write_image(fixture, &disk, &missing).await.expect_err("no image");
    assert!(error.to_string().contains("missing.img"), "{error}");
    let never_created = fixture.disk(SIZE);
    let error = write_image(fixture, &never_created, &image).await.expect_err("no disk");
    assert!(error.to_string().contains(&never_created.uuid.to_string()), "{error}");
    assert_eq!(error.code(), FaultCode::WrongState);
}

/// Attaching and detaching are idempotent.
pub async fn attach_and_detach_are_idempotent(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let storage = fixture.storage();
    let first = storage.attach(&disk).await.expect("attaches");
    assert_eq!(storage.attach(&disk).await.expect("attaches"), first);
    storage.detach(&disk).await.expect("detaches");
    storage.detach(&disk).await.expect("is detached");
}

/// Disks and their content survive a restart of the daemon.
pub async fn changes_survive_a_restart(fixture: &mut dyn StorageFixture) {
    let kept = create_disk(fixture).await;
    let removed = create_disk(fixture).await;
    let system = bootable_image(b's', 1000);
    let image = fixture.create_image_file(&system);
    write_image(fixture, &kept, &image).await.expect("written");
    fixture.storage().remove(&removed).await.expect("removed");
    fixture.restart();
    assert!(exists(fixture, &kept).await && !exists(fixture, &removed).await);
    if let Some(bytes) = read_content(fixture, &kept).await {
        assert!(bytes.starts_with(&system));
    }
}

/// The remains of a crashed creation are not reported as a disk and do not block a retry.
pub async fn a_partly_created_disk_is_not_found(fixture: &mut dyn StorageFixture) {
    for resolve_first in [true, false] {
        let disk = fixture.disk(SIZE);
        fixture.create_partially(&disk).await;
        fixture.restart();
        assert!(!exists(fixture, &disk).await);
        let storage = fixture.storage();
        if resolve_first {
            let create = new_disk(&disk);
            let recovered = storage.recover(DiskIntent::Create(&create)).await;
            assert_eq!(recovered, Recovery::NotStarted);
        }
        storage.create(&new_disk(&disk)).await.expect("made whole");
        storage.remove(&disk).await.expect("removed");
    }
}

/// Recovery tells whether a creation has happened, and notices a different disk.
pub async fn a_lost_creation_is_resolved(fixture: &mut dyn StorageFixture) {
    let disk = fixture.disk(SIZE);
    let create = new_disk(&disk);
    let storage = fixture.storage();
    assert_eq!(storage.recover(DiskIntent::Create(&create)).await, Recovery::NotStarted);
    storage.create(&new_disk(&disk)).await.expect("made");
    let recovered = storage.recover(DiskIntent::Create(&create)).await;
    assert!(matches!(recovered, Recovery::Done(_)), "{recovered:?}");
    let other = new_disk(&Volume { size: LARGER_SIZE, ..disk });
    let recovered = storage.recover(DiskIntent::Create(&other)).await;
    assert!(matches!(recovered, Recovery::Unknown(_)), "another disk is there: {recovered:?}");
}

/// Recovery tells whether a removal has happened.
pub async fn a_lost_removal_is_resolved(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let remove = DiskRemove { disk: disk.clone(), undoes_creation: false };
    let storage = fixture.storage();
    assert_eq!(storage.recover(DiskIntent::Remove(&remove)).await, Recovery::NotStarted);
    storage.remove(&disk).await.expect("removed");
    assert_eq!(storage.recover(DiskIntent::Remove(&remove)).await, done());
}

/// Each pool's free space is at most its total space.
pub async fn free_space_does_not_exceed_total_space(fixture: &mut dyn StorageFixture) {
    let storage = fixture.storage();
    let pools = storage.list_pools().await.expect("measures");
    if pools.is_empty() {
        let pool = fixture.disk(SIZE).location.storage_pool();
        let room = storage.pool_space(&pool).await.expect("answers");
        assert!(room.total.0 > 0 && room.free <= room.total, "{pool}: {room:?}");
    }
    for (name, room) in pools {
        assert!(room.total.0 > 0 && room.free <= room.total, "{name}: {room:?}");
        let measured = storage
            .pool_space(&StoragePool::named(storage.template(), &name))
            .await
            .expect("the same pool");
        assert_eq!(measured.total, room.total);
    }
}

/// A size of zero is invalid input.
pub async fn an_empty_disk_is_refused(fixture: &mut dyn StorageFixture) {
    let disk = fixture.disk(MiB(0));
    let error = fixture.storage().create(&new_disk(&disk)).await.expect_err("no size");
    assert_eq!(error.code(), FaultCode::WrongInput, "{error}");
}

/// Covers a hole that is not sector-aligned; block devices can only zero whole sectors.
pub async fn an_image_may_end_with_a_hole_inside_a_sector(fixture: &mut dyn StorageFixture) {
    let disk = create_disk(fixture).await;
    let mut expected = fill(fixture, &disk, b'o').await;
    let image = fixture.create_image_file(&expected[..4096]);
    let file = std::fs::File::options().write(true).open(&image).expect("opens");
    file.set_len(100_001).expect("extended");
    write_image(fixture, &disk, &image).await.expect("written");
    expected[4096..100_001].fill(0);
    assert!(read_content(fixture, &disk).await.is_none_or(|bytes| bytes == expected));
}

/// A copy equals its source. Backends without real data fail with `NoData`.
pub async fn a_copy_has_the_content_of_its_source(fixture: &mut dyn StorageFixture) {
    let source = create_disk(fixture).await;
    let target = create_disk(fixture).await;
    let bytes = fill(fixture, &source, b's').await;
    let storage = fixture.storage();
    let copied = writer().copy(&*storage, &source, &*storage, &target).await;
    match read_content(fixture, &target).await {
        Some(copy) => assert!(copied.is_ok() && copy == bytes, "{copied:?}"),
        None => assert!(matches!(copied, Err(StorageError::NoData(_))), "{copied:?}"),
    }
}
