//! The `ext` template on a node whose program brings storage providers of its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::Device;
use gantry_model::config::disks::{DiskProblem, StoragePool};
use gantry_model::config::{DiskTemplate, Volume};
use gantry_model::ids::DiskUuid;
use gantry_model::rpc::calls::{DiskCreate, DiskRename, Recovery};
use gantry_model::storage_units::ProviderReport;
use gantry_model::units::MiB;
use gantry_model::verify::{HealthCheck, HealthReport};

use crate::contract::grow::Grow;
use crate::contract::rename::Rename;
use crate::contract::snapshot::Snapshot;
use crate::contract::{
    AllocatedSpace, Capabilities, DiskInfo, DiskIntent, PoolSpace, Providers, Storage,
};
use crate::error::StorageError;

/// Passes each call to the provider that its disk or pool names.
///
/// A registered provider is a [`Storage`] for [`DiskTemplate::Ext`], whose only pool has the
/// provider's name. Of its capabilities, [`Grow`], [`Rename`] and [`Snapshot`] are used.
pub struct ProviderRouter {
    registered: BTreeMap<String, Arc<dyn Storage>>,
    scripts: Arc<dyn Storage>,
}

impl ProviderRouter {
    /// Routes the names in `registered` to their providers, and all others to `scripts`.
    #[must_use]
    pub fn new(registered: BTreeMap<String, Arc<dyn Storage>>, scripts: Arc<dyn Storage>) -> Self {
        Self { registered, scripts }
    }

    fn by_name(&self, name: &str) -> &dyn Storage {
        &**self.registered.get(name).unwrap_or(&self.scripts)
    }

    fn by_disk(&self, disk: &Volume) -> &dyn Storage {
        self.by_name(disk.location.provider().unwrap_or_default())
    }
}

impl Storage for ProviderRouter {
    fn template(&self) -> DiskTemplate {
        DiskTemplate::Ext
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            grow: Some(self),
            rename: Some(self),
            snapshot: Some(self),
            providers: Some(self),
            ..Capabilities::default()
        }
    }

    /// One timeout applies to all disks, so use the longest timeout of any provider.
    fn response_timeout(&self) -> Duration {
        let timeouts = self.registered.values().map(|provider| provider.response_timeout());
        timeouts.fold(self.scripts.response_timeout(), Duration::max)
    }

    /// No provider is asked: its space belongs to no single node, and one that hangs must not
    /// delay the node's reports.
    fn list_pools(&self) -> BoxFuture<'_, Result<Vec<(String, PoolSpace)>, StorageError>> {
        self.scripts.list_pools()
    }

    fn list_disk_problems(
        &self,
    ) -> BoxFuture<'_, Result<Vec<(DiskUuid, DiskProblem)>, StorageError>> {
        self.scripts.list_disk_problems()
    }

    fn check_health<'a>(
        &'a self,
        check: &'a HealthCheck,
        pool: &'a StoragePool,
        report: &'a mut HealthReport,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        self.by_name(pool.name()).check_health(check, pool, report)
    }

    fn pool_space<'a>(
        &'a self,
        pool: &'a StoragePool,
    ) -> BoxFuture<'a, Result<PoolSpace, StorageError>> {
        self.by_name(pool.name()).pool_space(pool)
    }

    fn create<'a>(
        &'a self,
        new: &'a DiskCreate,
    ) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        self.by_disk(&new.disk).create(new)
    }

    fn remove<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        self.by_disk(disk).remove(disk)
    }

    fn undo_create<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        self.by_disk(disk).undo_create(disk)
    }

    fn find<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Option<DiskInfo>, StorageError>> {
        self.by_disk(disk).find(disk)
    }

    fn attach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Device, StorageError>> {
        self.by_disk(disk).attach(disk)
    }

    fn attach_for_guest<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Device, StorageError>> {
        self.by_disk(disk).attach_for_guest(disk)
    }

    fn attach_reader<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Device, StorageError>> {
        self.by_disk(disk).attach_reader(disk)
    }

    fn detach_reader<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        self.by_disk(disk).detach_reader(disk)
    }

    fn allocates_on_demand(&self) -> bool {
        self.scripts.allocates_on_demand()
    }

    fn deallocate<'a>(
        &'a self,
        disk: &'a Volume,
        offset: MiB,
        size: MiB,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        self.by_disk(disk).deallocate(disk, offset, size)
    }

    fn detach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        self.by_disk(disk).detach(disk)
    }

    fn recover<'a>(&'a self, intent: DiskIntent<'a>) -> BoxFuture<'a, Recovery> {
        self.by_disk(intent.disk()).recover(intent)
    }
}

impl Grow for ProviderRouter {
    fn grow<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        match self.by_disk(disk).capabilities().grow {
            Some(provider) => provider.grow(disk),
            None => Box::pin(async { Err(StorageError::CannotGrow(DiskTemplate::Ext)) }),
        }
    }
}

/// An `ext` volume keeps its name, so a provider that does not record owners has nothing to do.
impl Rename for ProviderRouter {
    fn rename<'a>(&'a self, rename: &'a DiskRename) -> BoxFuture<'a, Result<(), StorageError>> {
        match self.by_disk(&rename.disk).capabilities().rename {
            Some(provider) => provider.rename(rename),
            None => Box::pin(async { Ok(()) }),
        }
    }
}

impl Snapshot for ProviderRouter {
    fn snapshot<'a>(
        &'a self,
        disk: &'a Volume,
        id: DiskUuid,
    ) -> BoxFuture<'a, Result<Volume, StorageError>> {
        match self.by_disk(disk).capabilities().snapshot {
            Some(provider) => provider.snapshot(disk, id),
            None => Box::pin(async { Err(StorageError::NoSnapshots(DiskTemplate::Ext)) }),
        }
    }
}

impl Providers for ProviderRouter {
    fn list_providers(&self) -> BoxFuture<'_, Result<Vec<ProviderReport>, StorageError>> {
        let mut reports = Vec::new();
        for (name, provider) in &self.registered {
            reports.push(ProviderReport {
                name: name.clone(),
                path: "(part of the node's program)".to_owned(),
                problem: None,
                parameters: Vec::new(),
                has_snapshots: provider.capabilities().snapshot.is_some(),
            });
        }
        let scripts = self.scripts.capabilities().providers;
        Box::pin(async move {
            if let Some(scripts) = scripts {
                reports.extend(scripts.list_providers().await?);
            }
            Ok(reports)
        })
    }
}
