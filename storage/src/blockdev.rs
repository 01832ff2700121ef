//! Storage for existing block devices that all nodes share (disk template `blockdev`).
//!
//! The devices belong to the administrator: Gantry never creates, grows or erases them.

use std::fs::File;
use std::io::{self, ErrorKind, Seek, SeekFrom};
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::{Blocking, Device, run_blocking};
use gantry_model::config::disks::{StoragePool, check_device_path};
use gantry_model::config::{DiskLocation, DiskTemplate, Volume};
use gantry_model::rpc::calls::{DiskCreate, Recovery};

use crate::contract::{
    AllocatedSpace, Capabilities, DiskInfo, DiskIntent, PoolSpace, Storage, check_min_size,
};
use crate::error::StorageError;

/// With this flag, Linux refuses to open a block device that is mounted or used by another device.
const O_EXCL: i32 = 0o200;

/// The storage backend for devices under `/dev/disk`.
pub struct BlockdevStorage(Arc<dyn Blocking>);

fn inspect(path: &Path) -> io::Result<Option<DiskInfo>> {
    let mut file = match path.metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Ok(metadata) if !metadata.file_type().is_block_device() => {
            return Err(io::Error::other("it is not a block device"));
        }
        _ => File::open(path)?,
    };
    let exclusive = File::options().read(true).custom_flags(O_EXCL).open(path);
    let in_use = exclusive.is_err_and(|error| error.kind() == ErrorKind::ResourceBusy);
    Ok(Some(DiskInfo { size_bytes: file.seek(SeekFrom::End(0))?, in_use }))
}

/// Inspects the block device at `path`. Returns `None` if the path does not exist.
pub(crate) async fn find_device(
    blocking: &dyn Blocking,
    path: PathBuf,
) -> Result<Option<DiskInfo>, StorageError> {
    let attempt = "inspect";
    let task = move || inspect(&path).map_err(|source| StorageError::Io { attempt, path, source });
    run_blocking(blocking, task)
        .await
        .map_err(|source| StorageError::NoThread { attempt, source })?
}

fn path_of(disk: &Volume) -> Result<PathBuf, StorageError> {
    let DiskLocation::Blockdev { path } = &disk.location else {
        return Err(StorageError::wrong_template(DiskTemplate::Blockdev, disk));
    };
    let accepted = "a path below /dev/disk/".to_owned();
    let not_allowed = |_| StorageError::PathNotAllowed { path: path.clone(), accepted };
    check_device_path(path).map(|()| path.into()).map_err(not_allowed)
}

impl BlockdevStorage {
    /// Creates the backend. It opens devices on the threads of `blocking`.
    #[must_use]
    pub fn new(blocking: Arc<dyn Blocking>) -> Self {
        Self(blocking)
    }
}

impl Storage for BlockdevStorage {
    fn template(&self) -> DiskTemplate {
        DiskTemplate::Blockdev
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities::default()
    }

    fn list_pools(&self) -> BoxFuture<'_, Result<Vec<(String, PoolSpace)>, StorageError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn pool_space<'a>(
        &'a self,
        _pool: &'a StoragePool,
    ) -> BoxFuture<'a, Result<PoolSpace, StorageError>> {
        Box::pin(async { Ok(PoolSpace::default()) })
    }

    /// Only checks that the device exists.
    fn create<'a>(
        &'a self,
        new: &'a DiskCreate,
    ) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        Box::pin(async {
            let size_bytes = self.find(&new.disk).await?.map(|found| found.size_bytes);
            Ok(AllocatedSpace {
                size_bytes: check_min_size(&new.disk, size_bytes)?,
                reads_as_zeros: false,
            })
        })
    }

    /// Leaves the device and its data in place.
    fn remove<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        self.detach(disk)
    }

    fn find<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Option<DiskInfo>, StorageError>> {
        Box::pin(async { find_device(&*self.0, path_of(disk)?).await })
    }

    fn attach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Device, StorageError>> {
        Box::pin(async {
            check_min_size(disk, self.find(disk).await?.map(|found| found.size_bytes))?;
            path_of(disk).map(Device::Path)
        })
    }

    fn detach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async { path_of(disk).map(drop) })
    }

    /// No operation changes anything, so all of them can be repeated.
    fn recover<'a>(&'a self, _intent: DiskIntent<'a>) -> BoxFuture<'a, Recovery> {
        Box::pin(async { Recovery::NotStarted })
    }
}
