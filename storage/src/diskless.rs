//! The backend for the `diskless` template, which rejects every disk operation.

use futures_util::future::BoxFuture;
use gantry_host::Device;
use gantry_model::config::disks::StoragePool;
use gantry_model::config::{DiskTemplate, Volume};
use gantry_model::rpc::calls::{DiskCreate, Recovery};

use crate::contract::{AllocatedSpace, Capabilities, DiskInfo, DiskIntent, PoolSpace, Storage};
use crate::error::StorageError;

/// The storage of instances without disks.
#[derive(Clone, Copy, Debug, Default)]
pub struct DisklessStorage;

fn refuse<T: Send + 'static>(disk: &Volume) -> BoxFuture<'static, Result<T, StorageError>> {
    let actual = disk.template();
    let disk = disk.uuid;
    let expected = DiskTemplate::Diskless;
    Box::pin(async move { Err(StorageError::WrongTemplate { disk, expected, actual }) })
}

impl Storage for DisklessStorage {
    fn template(&self) -> DiskTemplate {
        DiskTemplate::Diskless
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

    fn create<'a>(
        &'a self,
        new: &'a DiskCreate,
    ) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        refuse(&new.disk)
    }

    fn remove<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        refuse(disk)
    }

    fn find<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Option<DiskInfo>, StorageError>> {
        refuse(disk)
    }

    fn attach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Device, StorageError>> {
        refuse(disk)
    }

    fn detach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        refuse(disk)
    }

    fn recover<'a>(&'a self, _intent: DiskIntent<'a>) -> BoxFuture<'a, Recovery> {
        Box::pin(async { Recovery::NotStarted })
    }
}
