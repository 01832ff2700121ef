//! Tests of the file backend: the conformance suites and file-specific failures.
//!
//! covers: D72 D73

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::fs::{durable, file_locks};
use gantry_host::{Blocking, Device, DiskSpace, Inline, Pool};
use gantry_model::config::{DiskLocation, DiskMode, Volume};
use gantry_model::errors::FaultCode;
use gantry_model::ids::{DiskUuid, InstanceUuid, SnapshotUuid};
use gantry_model::units::MiB;
use gantry_storage::conformance::{StorageFixture, new_disk, writer};
use gantry_storage::{AllowedPaths, FileStorage, Storage, StorageError};
use uuid::Uuid;

struct FileFixture {
    dir: tempfile::TempDir,
    blocking: Arc<dyn Blocking>,
    storage: Arc<dyn Storage>,
    n_files: u32,
    shared: bool,
}

impl FileFixture {
    /// Uses tmpfs if possible. It refuses an oversized file without filling up first, so a lack of
    /// space can be tested quickly and without mocks.
    fn new(blocking: Arc<dyn Blocking>, shared: bool) -> Self {
        let shm = Path::new("/dev/shm");
        let parent = if shm.is_dir() { shm.to_owned() } else { std::env::temp_dir() };
        let dir = tempfile::tempdir_in(parent).expect("tempdir");
        let storage = Self::open(dir.path().join("disks"), Arc::clone(&blocking), shared);
        Self { dir, blocking, storage, n_files: 0, shared }
    }

    fn open(directory: PathBuf, blocking: Arc<dyn Blocking>, shared: bool) -> Arc<dyn Storage> {
        let opened = if shared {
            FileStorage::shared(directory, blocking)
        } else {
            FileStorage::new(directory, blocking)
        };
        Arc::new(opened.expect("absolute"))
    }

    fn shared() -> Self {
        Self::new(Arc::new(Inline), true)
    }

    fn on_thread_pool() -> Self {
        Self::new(Arc::new(Pool), false)
    }

    fn inline() -> Self {
        Self::new(Arc::new(Inline), false)
    }

    fn directory(&self) -> PathBuf {
        self.dir.path().join("disks")
    }

    fn disk_at(&mut self, path: &Path, size: MiB) -> Volume {
        self.n_files += 1;
        Volume {
            uuid: DiskUuid(Uuid::from_u128(u128::from(self.n_files))),
            instance: InstanceUuid(Uuid::nil()),
            index: 0,
            size,
            mode: DiskMode::Rw,
            replica: None,
            firmware: None,
            location: if self.shared {
                DiskLocation::SharedFile { path: path.display().to_string() }
            } else {
                DiskLocation::File { path: path.display().to_string() }
            },
        }
    }

    fn path_of(disk: &Volume) -> PathBuf {
        PathBuf::from(disk.location.pool())
    }
}

impl StorageFixture for FileFixture {
    fn storage(&self) -> Arc<dyn Storage> {
        Arc::clone(&self.storage)
    }

    fn disk(&mut self, size: MiB) -> Volume {
        let path = self.directory().join(format!("instance{}", self.n_files)).join("disk0.raw");
        self.disk_at(&path, size)
    }

    fn oversized_disk(&mut self) -> Volume {
        let space = DiskSpace::measure(self.dir.path()).expect("measures");
        self.disk(MiB(space.total_bytes / 1024 / 1024 + 1))
    }

    fn create_image_file(&mut self, bytes: &[u8]) -> PathBuf {
        self.n_files += 1;
        let path = self.dir.path().join(format!("image{}", self.n_files));
        std::fs::write(&path, bytes).expect("writes");
        path
    }

    fn restart(&mut self) {
        let blocking = Arc::clone(&self.blocking);
        self.storage = Self::open(self.directory(), blocking, self.shared);
    }

    fn create_partially<'a>(&'a mut self, disk: &'a Volume) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let path = Self::path_of(disk);
            std::fs::create_dir_all(path.parent().expect("has one")).expect("made");
            let temporary = durable::temporary_path(&path).expect("has a name");
            std::fs::write(temporary, [1; 1000]).expect("writes");
        })
    }
}
// covers: D5 D73
mod shared_by_nodes {
    use super::*;
    gantry_storage::conformance_tests!(FileFixture::shared);
    gantry_storage::capacity_tests!(FileFixture::shared);
    gantry_storage::growth_tests!(FileFixture::shared);
    gantry_storage::growth_capacity_tests!(FileFixture::shared);
}
mod on_the_thread_pool {
    use super::*;
    gantry_storage::conformance_tests!(FileFixture::on_thread_pool);
    gantry_storage::capacity_tests!(FileFixture::on_thread_pool);
    gantry_storage::growth_tests!(FileFixture::on_thread_pool);
    gantry_storage::growth_capacity_tests!(FileFixture::on_thread_pool);
    gantry_storage::rename_tests!(FileFixture::on_thread_pool);
    gantry_storage::user_snapshot_tests!(FileFixture::on_thread_pool);
}

mod inline {
    use super::*;
    gantry_storage::conformance_tests!(FileFixture::inline);
    gantry_storage::capacity_tests!(FileFixture::inline);
}

fn list_files(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten();
    entries.map(|entry| entry.expect("lists").path()).collect()
}

#[tokio::test]
async fn the_space_of_a_disk_is_reserved_at_its_creation() {
    use std::os::unix::fs::MetadataExt;
    let mut fixture = FileFixture::on_thread_pool();
    let disk = fixture.disk(MiB(4));
    fixture.storage().create(&new_disk(&disk)).await.expect("there is enough space");
    let blocks = std::fs::metadata(FileFixture::path_of(&disk)).expect("is there").blocks();
    assert!(blocks * 512 >= MiB(4).bytes(), "{blocks} blocks of 512 bytes");
}

#[tokio::test]
async fn the_directory_of_an_instance_is_removed_with_its_last_disk() {
    let mut fixture = FileFixture::on_thread_pool();
    let disk = fixture.disk(MiB(1));
    let storage = fixture.storage();
    storage.create(&new_disk(&disk)).await.expect("there is enough space");
    assert_eq!(list_files(&fixture.directory()).len(), 1);
    storage.remove(&disk).await.expect("removed");
    assert_eq!(list_files(&fixture.directory()), Vec::<PathBuf>::new());
}

#[tokio::test]
async fn a_creation_without_enough_space_leaves_no_file() {
    let mut fixture = FileFixture::on_thread_pool();
    let disk = fixture.oversized_disk();
    fixture.storage().create(&new_disk(&disk)).await.expect_err("not enough space");
    let parent = FileFixture::path_of(&disk).parent().expect("has one").to_owned();
    assert_eq!(list_files(&parent), Vec::<PathBuf>::new());
}

#[tokio::test]
async fn a_size_above_the_file_size_limit_is_reported_as_no_space() {
    let mut fixture = FileFixture::on_thread_pool();
    let disk = fixture.disk(MiB(u64::MAX));
    let error = fixture.storage().create(&new_disk(&disk)).await.expect_err("not enough space");
    assert!(matches!(error, StorageError::NoSpace { .. }), "{error}");
}

#[tokio::test]
async fn paths_outside_the_directory_are_refused_and_named() {
    let mut fixture = FileFixture::on_thread_pool();
    let outside = fixture.dir.path().join("outside.raw");
    std::fs::write(&outside, b"not ours").expect("writes");
    let inside = fixture.directory();
    let bad = [
        outside.clone(),
        inside.join("../outside.raw"),
        inside.join("./a.raw"),
        inside.join("a/../../outside.raw"),
        inside.clone(),
        PathBuf::from("disks/a.raw"),
        PathBuf::new(),
    ];
    for path in bad {
        let disk = fixture.disk_at(&path, MiB(1));
        let storage = fixture.storage();
        for error in [
            storage.create(&new_disk(&disk)).await.expect_err("outside"),
            storage.remove(&disk).await.expect_err("outside"),
            storage.attach(&disk).await.expect_err("outside"),
        ] {
            assert_eq!(error.code(), FaultCode::WrongInput, "{error}");
            assert!(error.to_string().contains(&format!("{path:?}")), "{error}");
        }
    }
    assert_eq!(std::fs::read(&outside).expect("untouched"), b"not ours");
}

#[tokio::test]
async fn symbolic_links_do_not_lead_outside() {
    let mut fixture = FileFixture::on_thread_pool();
    let outside = fixture.dir.path().join("outside");
    std::fs::create_dir_all(fixture.directory()).expect("made");
    std::fs::create_dir(&outside).expect("made");
    std::fs::write(outside.join("file"), b"not ours").expect("writes");
    std::os::unix::fs::symlink(&outside, fixture.directory().join("dir")).expect("linked");
    std::os::unix::fs::symlink(outside.join("file"), fixture.directory().join("file"))
        .expect("linked");
    for name in ["dir/file", "dir/new", "dir/new/new", "file"] {
        let disk = fixture.disk_at(&fixture.directory().join(name), MiB(1));
        let error = fixture.storage().create(&new_disk(&disk)).await.expect_err("leads outside");
        assert_eq!(error.code(), FaultCode::WrongInput, "{name}: {error}");
        fixture.storage().remove(&disk).await.expect_err("leads outside");
    }
    assert_eq!(std::fs::read(outside.join("file")).expect("untouched"), b"not ours");
}

#[tokio::test]
async fn a_directory_in_place_of_a_disk_or_image_is_refused() {
    let mut fixture = FileFixture::on_thread_pool();
    let disk = fixture.disk(MiB(1));
    let storage = fixture.storage();
    storage.create(&new_disk(&disk)).await.expect("there is enough space");
    let error =
        writer().write_image(&*storage, &disk, fixture.dir.path()).await.expect_err("not a file");
    assert_eq!(error.code(), FaultCode::WrongInput, "{error}");
    let inside = fixture.directory().join("d");
    std::fs::create_dir(&inside).expect("made");
    let disk = fixture.disk_at(&inside, MiB(1));
    storage.create(&new_disk(&disk)).await.expect_err("a directory is there");
    storage.remove(&disk).await.expect_err("a directory is there");
    assert!(inside.is_dir());
}

#[test]
fn a_relative_directory_is_refused() {
    for path in ["disks", "/a/../b", "/a/./b", "/a/", ""] {
        assert!(FileStorage::new(path, Arc::new(Inline)).is_err(), "{path:?}");
    }
}

// covers: S33
#[tokio::test]
async fn a_disk_is_created_only_where_the_node_allows_it() {
    let mut fixture = FileFixture::inline();
    let list = fixture.dir.path().join("file-storage-paths");
    let blocking: Arc<dyn Blocking> = Arc::new(Inline);
    let storage = FileStorage::new(fixture.directory(), blocking)
        .expect("absolute")
        .with_allowed_paths(AllowedPaths::new(&list));
    let disk = fixture.disk(MiB(1));
    let error = storage.create(&new_disk(&disk)).await.expect_err("no list");
    assert!(matches!(error, StorageError::PathNotAllowed { .. }), "{error}");
    let directory = fixture.directory();
    std::fs::write(&list, directory.to_str().expect("plain")).expect("writes");
    storage.create(&new_disk(&disk)).await.expect("allowed");
    std::fs::remove_file(&list).expect("removes");
    storage.remove(&disk).await.expect("an existing disk can always be removed");
}

#[tokio::test]
async fn the_file_backend_refuses_a_sharedfile_disk() {
    let mut fixture = FileFixture::shared();
    let disk = fixture.disk(MiB(1));
    let blocking: Arc<dyn Blocking> = Arc::new(Inline);
    let storage = FileStorage::new(fixture.directory(), blocking).expect("absolute");
    let error = storage.create(&new_disk(&disk)).await.expect_err("of another template");
    assert!(matches!(error, StorageError::WrongTemplate { .. }), "{error}");
}

// covers: D5
#[tokio::test]
async fn nodes_that_share_a_directory_have_the_same_disks() {
    let mut fixture = FileFixture::shared();
    let disk = fixture.disk(MiB(1));
    let sector = [&[7; 510][..], &[0x55, 0xaa]].concat();
    let image = fixture.create_image_file(&sector);
    let node = |blocking: Arc<dyn Blocking>| {
        FileStorage::shared(fixture.directory(), blocking).expect("absolute")
    };
    let first = node(Arc::new(Inline));
    let second = node(Arc::new(Pool));
    first.create(&new_disk(&disk)).await.expect("there is enough space");
    writer().write_image(&first, &disk, &image).await.expect("written");
    // Creating the disk again on another node finds the existing disk and keeps its content.
    second.create(&new_disk(&disk)).await.expect("is there");
    let Device::Path(path) = second.attach(&disk).await.expect("is there") else {
        panic!("a file has a path")
    };
    assert_eq!(std::fs::read(&path).expect("reads")[..512], sector);
    // The disk survives if a node goes away or detaches it.
    drop(first);
    second.detach(&disk).await.expect("detached");
    assert!(second.find(&disk).await.expect("asked").is_some());
    let third = node(Arc::new(Inline));
    third.remove(&disk).await.expect("removed");
    assert!(second.find(&disk).await.expect("asked").is_none());
}

#[tokio::test]
async fn a_disk_does_not_count_as_removed_where_its_directory_is_not_mounted() {
    let dir = tempfile::tempdir().expect("tempdir");
    let marker = gantry_storage::SharedMarker::new("ours");
    let storage =
        FileStorage::shared(dir.path(), Arc::new(Pool)).expect("valid").with_marker(marker.clone());
    let disk = Volume {
        uuid: DiskUuid(Uuid::nil()),
        instance: InstanceUuid(Uuid::nil()),
        index: 0,
        size: MiB(1),
        mode: DiskMode::Rw,
        replica: None,
        firmware: None,
        location: DiskLocation::SharedFile { path: format!("{}/web1/disk0", dir.path().display()) },
    };
    let error = storage.remove(&disk).await.expect_err("not mounted");
    assert!(matches!(error, StorageError::NotMounted { .. }), "{error}");
    marker.write(dir.path()).expect("marked");
    storage.remove(&disk).await.expect("is gone");
}

#[tokio::test]
async fn the_directory_of_another_backend_is_not_listed_as_a_pool() {
    let dir = tempfile::tempdir().expect("tempdir");
    let [own, other, foreign] = ["own", "other", "foreign"].map(|name| dir.path().join(name));
    let list = dir.path().join("list");
    std::fs::write(&list, format!("{}\n{}\n", other.display(), foreign.display())).expect("writes");
    let storage = FileStorage::new(&own, Arc::new(Inline))
        .expect("absolute")
        .with_allowed_paths(AllowedPaths::new(list))
        .with_foreign_directory(foreign);
    let pools = storage.list_pools().await.expect("measured");
    let names: Vec<PathBuf> = pools.into_iter().map(|(name, _)| name.into()).collect();
    assert_eq!(names, [own, other]);
}

#[tokio::test]
async fn a_revert_takes_the_lock_for_which_a_failover_waits() {
    let mut fixture = FileFixture::on_thread_pool();
    let disk = fixture.disk(MiB(1));
    let storage = fixture.storage();
    storage.create(&new_disk(&disk)).await.expect("there is enough space");
    let snapshots = storage.capabilities().user_snapshots.expect("files have them");
    let id = SnapshotUuid(Uuid::max());
    snapshots.take(&disk, id).await.expect("taken");
    let path = FileFixture::path_of(&disk);
    let failover = std::fs::File::options().write(true).open(path).expect("opens");
    // The clone shares the exclusive lock of this probe, and keeps it.
    assert!(file_locks::is_unlocked(failover.try_clone().expect("cloned")).expect("asked"));
    snapshots.revert(&new_disk(&disk), id).await.expect_err("another node has locked it");
    drop(failover);
    snapshots.revert(&new_disk(&disk), id).await.expect("reverted");
}

#[tokio::test]
async fn the_snapshot_of_a_disk_that_has_been_read_is_still_sparse() {
    use std::os::unix::fs::MetadataExt;
    let mut fixture = FileFixture::on_thread_pool();
    let disk = fixture.disk(MiB(8));
    let storage = fixture.storage();
    storage.create(&new_disk(&disk)).await.expect("there is enough space");
    std::fs::read(FileFixture::path_of(&disk)).expect("read");
    let snapshots = storage.capabilities().user_snapshots.expect("files have them");
    let id = SnapshotUuid(Uuid::max());
    snapshots.take(&disk, id).await.expect("taken");
    let path = snapshots.open_snapshot(&disk, id).await.expect("it exists");
    let blocks = std::fs::metadata(path).expect("is there").blocks();
    assert!(blocks * 512 < MiB(4).bytes(), "{blocks} blocks of 512 bytes");
}
