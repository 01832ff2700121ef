//! User snapshots of file disks: reflinks if the file system supports them, or else sparse copies.
//!
//! Snapshots are stored as `.snapshots/<disk>/<snapshot>` in the storage directory, so they do not
//! move when their instance is renamed.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use futures_util::future::BoxFuture;
use gantry_host::BulkWriter;
use gantry_host::fs::{durable, sparse};
use gantry_model::config::Volume;
use gantry_model::ids::SnapshotUuid;
use gantry_model::rpc::calls::DiskCreate;
use gantry_model::units::MiB;

use super::{DiskFile, FileStorage, MIB_BYTES, io_error, measure_space};
use crate::contract::user_snapshots::UserSnapshots;
use crate::error::StorageError;

type StorageFuture<'a, T = ()> = BoxFuture<'a, Result<T, StorageError>>;

fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)
}

/// The ranges of a file that are not holes.
fn data_ranges(file: &File) -> impl Iterator<Item = io::Result<std::ops::Range<u64>>> {
    let mut from = Some(0);
    std::iter::from_fn(move || {
        let next = sparse::find_next_data(file, from.take()?).transpose()?;
        from = next.as_ref().ok().map(|range| range.end);
        Some(next)
    })
}

/// Checks that `bytes` fit. A copy that cannot succeed would fill the file system and stop the
/// guests on it.
fn check_free_space(path: &Path, bytes: u64) -> Result<(), StorageError> {
    let size = MiB(bytes.div_ceil(MIB_BYTES));
    if size > measure_space(path)?.free {
        Err(StorageError::NoSpace { path: path.to_owned(), size, source: None })
    } else {
        Ok(())
    }
}

impl DiskFile {
    fn snapshot_dir(&self) -> PathBuf {
        self.base.join(".snapshots").join(self.disk.uuid.to_string())
    }

    fn snapshot_path(&self, id: SnapshotUuid) -> PathBuf {
        self.snapshot_dir().join(id.to_string())
    }

    /// Creates the snapshot file. Returns the disk and that file if the data still has to be
    /// copied, and `None` if a reflink has completed the snapshot.
    fn begin_snapshot(&self, id: SnapshotUuid) -> Result<Option<(File, File)>, StorageError> {
        let bytes = self.actual_bytes()?;
        let disk = self.open_read_only()?;
        let path = self.snapshot_path(id);
        let to_error = || self.classify_io_error("create", &path);
        let file = durable::create_dir(&self.snapshot_dir()).and_then(|()| create(&path));
        let file = file.map_err(to_error())?;
        durable::sync_parent(&path).map_err(to_error())?;
        if sparse::reflink(&disk, &file).map_err(to_error())? {
            return file.sync_all().map(|()| None).map_err(to_error());
        }
        let sizes = data_ranges(&disk).map(|range| range.map(|range| range.end - range.start));
        check_free_space(
            &path,
            sizes.sum::<io::Result<u64>>().map_err(io_error("read", &self.path))?,
        )?;
        file.set_len(bytes).map_err(to_error())?;
        // Reserve the space now, so that the check for the next disk sees what is left.
        data_ranges(&disk)
            .try_for_each(|range| sparse::reserve(&file, range?))
            .map_err(to_error())?;
        Ok(Some((disk, file)))
    }

    fn take_snapshot(&self, id: SnapshotUuid) -> Result<(), StorageError> {
        // ext4 reports preallocated space as data for as long as its zeros are in the page cache.
        sparse::drop_cache(&self.open_read_only()?).map_err(io_error("read", &self.path))?;
        let Some((disk, file)) = self.begin_snapshot(id)? else { return Ok(()) };
        copy_data(&disk, &file).map_err(self.classify_io_error("write", &self.snapshot_path(id)))
    }

    fn open_snapshot(&self, id: SnapshotUuid) -> Result<File, StorageError> {
        let path = self.snapshot_path(id);
        File::open(&path).map_err(|error| match error.kind() {
            ErrorKind::NotFound => {
                let location = format!("file {}", path.display());
                StorageError::SnapshotMissing { index: self.disk.index, location }
            }
            _ => io_error("open", &path)(error),
        })
    }

    /// Writes the snapshot to a new file next to the disk, and atomically replaces the disk with
    /// it. Without `should_replace`, only checks that this is possible.
    fn check_or_restore(&self, id: SnapshotUuid, should_replace: bool) -> Result<(), StorageError> {
        let snapshot = self.open_snapshot(id)?;
        // A revert also brings back a disk that is lost.
        let _locked_until_replaced = self.size()?.map(|_| self.open_locked()).transpose()?;
        let temporary = self.temporary_path()?;
        let to_error = || self.classify_io_error("write", &temporary);
        let write = || {
            let directory = self.path.parent().unwrap_or(&self.base);
            let file = durable::create_dir(directory).and_then(|()| create(&temporary));
            let mut file = file.map_err(to_error())?;
            let is_clone = sparse::reflink(&snapshot, &file).map_err(to_error())?;
            let cloned_bytes = file.metadata().map_err(to_error())?.len();
            // The snapshot or the disk may be larger than configured, and a disk never shrinks.
            let present_bytes = self.path.metadata().map_or(0, |disk| disk.len());
            let size_bytes = snapshot
                .metadata()
                .map_err(to_error())?
                .len()
                .max(present_bytes)
                .max(self.size_bytes);
            check_free_space(&self.path, size_bytes.saturating_sub(cloned_bytes))?;
            if !should_replace {
                return Ok(());
            }
            durable::extend(&mut file, size_bytes).map_err(to_error())?;
            if !is_clone {
                copy_data(&snapshot, &file).map_err(to_error())?;
            }
            file.sync_all()
                .and_then(|()| durable::rename(&temporary, &self.path))
                .map_err(to_error())
        };
        let written = write();
        written.and(durable::remove(&temporary).map_err(io_error("remove", &temporary)))
    }

    /// Reflinks `source` to the start of the disk. Returns false if the file system cannot do that.
    fn share(&self, source: &File) -> Result<bool, StorageError> {
        let file = self.open_locked()?;
        let to_error = || self.classify_io_error("write", &self.path);
        let is_shared = sparse::reflink(source, &file).map_err(to_error())?;
        file.sync_all().map_err(to_error())?;
        Ok(is_shared)
    }

    fn remove_snapshot(&self, id: SnapshotUuid) -> Result<(), StorageError> {
        let path = self.snapshot_path(id);
        durable::remove(&path).map_err(io_error("remove", &path))?;
        // This fails while the directory contains other snapshots.
        let _not_empty = std::fs::remove_dir(self.snapshot_dir());
        Ok(())
    }

    pub(super) fn remove_snapshots(&self) -> Result<(), StorageError> {
        let path = self.snapshot_dir();
        match std::fs::remove_dir_all(&path).and_then(|()| durable::sync_parent(&path)) {
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                Ok(())
            }
            removed => removed.map_err(io_error("remove", &path)),
        }
    }
}

/// Copies only the data ranges, so `target` must already read as zeros.
fn copy_data(source: &File, target: &File) -> io::Result<()> {
    let writer = BulkWriter::new(target);
    // Listed first, because readahead would turn the preallocated space behind a range into data.
    let ranges = data_ranges(source).collect::<io::Result<Vec<_>>>()?;
    ranges.into_iter().try_for_each(|range| writer.copy_range(source, range))?;
    target.sync_all()
}

impl UserSnapshots for FileStorage {
    fn prepare<'a>(
        &'a self,
        disk: &'a Volume,
        id: SnapshotUuid,
    ) -> StorageFuture<'a, Option<PathBuf>> {
        Box::pin(self.with_file("prepare a snapshot", disk, move |file| {
            Ok(file.begin_snapshot(id)?.map(|_| file.snapshot_path(id)))
        }))
    }

    fn take<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(self.with_file("take a snapshot", disk, move |file| file.take_snapshot(id)))
    }

    fn check<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(
            self.with_file("check a snapshot", disk, move |file| file.check_or_restore(id, false)),
        )
    }

    fn revert<'a>(&'a self, disk: &'a DiskCreate, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(
            self.with_file("revert a disk", &disk.disk, move |file| {
                file.check_or_restore(id, true)
            }),
        )
    }

    fn discard<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        let marker = self.marker.clone();
        Box::pin(self.with_file("remove a snapshot", disk, move |file| {
            // If the directory is not mounted, the snapshot only appears to be gone.
            if let Some(marker) = marker {
                marker.check(&file.base)?;
            }
            file.remove_snapshot(id)
        }))
    }

    fn open_snapshot<'a>(
        &'a self,
        disk: &'a Volume,
        id: SnapshotUuid,
    ) -> StorageFuture<'a, PathBuf> {
        Box::pin(self.with_file("open a snapshot", disk, move |file| {
            file.open_snapshot(id).map(|_| file.snapshot_path(id))
        }))
    }

    fn close_snapshot<'a>(&'a self, _disk: &'a Volume, _id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async { Ok(()) })
    }

    fn share<'a>(
        &'a self,
        from: &'a Volume,
        snapshot: Option<SnapshotUuid>,
        new: &'a DiskCreate,
    ) -> StorageFuture<'a, bool> {
        let open_source = move |file: &DiskFile| match snapshot {
            Some(id) => file.open_snapshot(id),
            None => file.open_read_only(),
        };
        Box::pin(async move {
            let source = self.with_file("clone a disk", from, open_source).await?;
            self.with_file("clone a disk", &new.disk, move |file| file.share(&source)).await
        })
    }
}
