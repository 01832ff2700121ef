//! A storage provider that keeps each disk in a sparse file, in a directory that all nodes share.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use gantry_embed::BoxFuture;
use gantry_embed::host::fs::durable;
use gantry_embed::host::{Device, Pool, run_blocking};
use gantry_embed::model::config::disks::StoragePool;
use gantry_embed::model::config::{DiskTemplate, Volume};
use gantry_embed::model::rpc::calls::{DiskCreate, Recovery};
use gantry_embed::storage::{
    AllocatedSpace, Capabilities, DiskInfo, DiskIntent, Grow, PoolSpace, Storage, StorageError,
    check_min_size, recover_by_finding,
};

pub(crate) struct SparseFiles {
    directory: PathBuf,
}

impl SparseFiles {
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self { directory }
    }

    fn path(&self, disk: &Volume) -> PathBuf {
        self.directory.join(disk.uuid.to_string())
    }

    /// Runs `work` on a thread that may block; the node's own threads must not.
    async fn with_file<T: Send + 'static>(
        &self,
        attempt: &'static str,
        disk: &Volume,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, StorageError> {
        let path = self.path(disk);
        let work = move || work(&path).map_err(|source| StorageError::Io { attempt, path, source });
        let done = run_blocking(&Pool, work).await;
        done.map_err(|source| StorageError::NoThread { attempt, source })?
    }

    async fn read_size(&self, disk: &Volume) -> Result<Option<u64>, StorageError> {
        let read = |path: &Path| match std::fs::metadata(path) {
            Ok(metadata) => Ok(Some(metadata.len())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        };
        self.with_file("inspect", disk, read).await
    }
}

/// The file gets its name only when it is complete, so a crash leaves no partial disk.
fn create_file(path: &Path, size_bytes: u64) -> io::Result<()> {
    durable::create_dir(path.parent().expect("is in a directory"))?;
    let temporary = durable::temporary_path(path)?;
    let file = File::create(&temporary)?;
    file.set_len(size_bytes)?;
    file.sync_all()?;
    durable::rename(&temporary, path)
}

fn extend_file(path: &Path, size_bytes: u64) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    file.set_len(size_bytes)?;
    file.sync_all()
}

fn remove_file(path: &Path) -> io::Result<()> {
    durable::remove(&durable::temporary_path(path)?)?;
    durable::remove(path)
}

impl Storage for SparseFiles {
    fn template(&self) -> DiskTemplate {
        DiskTemplate::Ext
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities { grow: Some(self), ..Capabilities::default() }
    }

    fn create<'a>(
        &'a self,
        new: &'a DiskCreate,
    ) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        Box::pin(async move {
            let disk = &new.disk;
            if disk.size.0 == 0 {
                return Err(StorageError::BadSize { size: disk.size });
            }
            // The call is repeated if its answer was lost, and must then keep the disk.
            if let Some(existing) = self.read_size(disk).await? {
                let size_bytes = check_min_size(disk, Some(existing))?;
                return Ok(AllocatedSpace { size_bytes, reads_as_zeros: false });
            }
            let size_bytes = disk.size.bytes();
            self.with_file("create", disk, move |path| create_file(path, size_bytes)).await?;
            Ok(AllocatedSpace { size_bytes, reads_as_zeros: true })
        })
    }

    fn remove<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(self.with_file("remove", disk, remove_file))
    }

    fn find<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Option<DiskInfo>, StorageError>> {
        Box::pin(async move {
            let size = self.read_size(disk).await?;
            Ok(size.map(|size_bytes| DiskInfo { size_bytes, in_use: false }))
        })
    }

    fn attach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Device, StorageError>> {
        Box::pin(async move {
            check_min_size(disk, self.read_size(disk).await?)?;
            Ok(Device::Path(self.path(disk)))
        })
    }

    fn detach<'a>(&'a self, _disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async { Ok(()) })
    }

    fn list_pools(&self) -> BoxFuture<'_, Result<Vec<(String, PoolSpace)>, StorageError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn pool_space<'a>(
        &'a self,
        _pool: &'a StoragePool,
    ) -> BoxFuture<'a, Result<PoolSpace, StorageError>> {
        Box::pin(async { Ok(PoolSpace::UNLIMITED) })
    }

    fn recover<'a>(&'a self, intent: DiskIntent<'a>) -> BoxFuture<'a, Recovery> {
        Box::pin(recover_by_finding(self, intent, true))
    }
}

impl Grow for SparseFiles {
    fn grow<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        Box::pin(async move {
            let Some(old_bytes) = self.read_size(disk).await? else {
                let location = disk.location.to_string();
                return Err(StorageError::NotFound { disk: disk.uuid, location });
            };
            let size_bytes = old_bytes.max(disk.size.bytes());
            self.with_file("grow", disk, move |path| extend_file(path, size_bytes)).await?;
            Ok(AllocatedSpace { size_bytes, reads_as_zeros: true })
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use gantry_embed::model::units::MiB;
    use gantry_embed::storage::conformance::{StorageFixture, provider_disk};

    use super::*;

    struct SparseFixture {
        directory: tempfile::TempDir,
        last_number: u32,
    }

    impl SparseFixture {
        fn open(&self) -> SparseFiles {
            SparseFiles::new(self.directory.path().to_owned())
        }
    }

    impl StorageFixture for SparseFixture {
        fn storage(&self) -> Arc<dyn Storage> {
            Arc::new(self.open())
        }

        fn disk(&mut self, size: MiB) -> Volume {
            self.last_number += 1;
            provider_disk("sparse", self.last_number, size)
        }

        fn oversized_disk(&mut self) -> Volume {
            self.disk(MiB(1 << 40))
        }

        fn create_image_file(&mut self, bytes: &[u8]) -> PathBuf {
            self.last_number += 1;
            let path = self.directory.path().join(format!("image{}", self.last_number));
            std::fs::write(&path, bytes).expect("is written");
            path
        }

        /// The backend keeps nothing in memory.
        fn restart(&mut self) {}

        fn create_partially<'a>(&'a mut self, disk: &'a Volume) -> BoxFuture<'a, ()> {
            let temporary = durable::temporary_path(&self.open().path(disk)).expect("has a name");
            Box::pin(async move { std::fs::write(temporary, "").expect("is written") })
        }
    }

    fn fixture() -> SparseFixture {
        SparseFixture { directory: tempfile::tempdir().expect("a directory"), last_number: 0 }
    }

    gantry_embed::storage::conformance_tests!(fixture);
    gantry_embed::storage::growth_tests!(fixture);
}
