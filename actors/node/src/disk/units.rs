//! Handlers for listing and changing a node's storage as a whole.

use std::collections::BTreeMap;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_model::config::disks::{DiskTemplate, StoragePool};
use gantry_model::errors::Fault;
use gantry_model::rpc::calls::{CallOutcome, Recovery, StorageModify, StorageRepair};
use gantry_model::rpc::facts::Fact;
use gantry_model::storage_units::{StorageKind, StorageUnit};
use gantry_model::units::MiB;
use gantry_storage::{PoolSpace, Storage, StorageError, VolumeGroups};

use crate::calls::CallHandler;
use crate::env::NodeEnv;
use crate::faults::disk_fault;

fn require_volume_groups(storage: &dyn Storage) -> Result<&dyn VolumeGroups, StorageError> {
    storage.capabilities().groups.ok_or(StorageError::NotRegistered(DiskTemplate::Plain))
}

fn to_unit((name, PoolSpace { total, free, .. }): (String, PoolSpace)) -> StorageUnit {
    let used = MiB(total.0.saturating_sub(free.0));
    StorageUnit { name, size: total, used, free, allocatable: true }
}

async fn measure_pools(
    storage: &dyn Storage,
    pools: &[StoragePool],
) -> Result<Vec<StorageUnit>, StorageError> {
    let mut spaces = BTreeMap::new();
    for pool in pools {
        let space = storage.pool_space(pool).await?;
        if space == PoolSpace::UNLIMITED {
            let reason = format!("{pool} does not report its space; see `gnt-cluster verify`");
            return Err(StorageError::NotSetUp { reason });
        }
        // The namespaces of a Ceph pool share its space.
        spaces.insert(pool.name().to_owned(), space);
    }
    Ok(spaces.into_iter().map(to_unit).collect())
}

async fn list_units(
    env: &NodeEnv,
    kind: StorageKind,
    pools: &[StoragePool],
) -> Result<Vec<StorageUnit>, StorageError> {
    let storage = env.storage.get(kind.template())?;
    match kind {
        StorageKind::LvmPv => require_volume_groups(&*storage)?.list_physical_volumes().await,
        StorageKind::LvmVg => require_volume_groups(&*storage)?.list_groups().await,
        StorageKind::File | StorageKind::SharedFile | StorageKind::Zfs => {
            let mut units = Vec::from_iter(storage.list_pools().await?.into_iter().map(to_unit));
            // This names a pool that is missing.
            let mut unlisted = pools.to_vec();
            unlisted.retain(|pool| units.iter().all(|unit| unit.name != pool.name()));
            units.extend(measure_pools(&*storage, &unlisted).await?);
            Ok(units)
        }
        StorageKind::Rados | StorageKind::Gluster | StorageKind::San => {
            measure_pools(&*storage, pools).await
        }
    }
}

/// The storage units of one kind. `pools` names those that are in a storage cluster.
pub(crate) async fn query_units(
    env: &NodeEnv,
    kind: StorageKind,
    pools: &[StoragePool],
) -> Result<Fact, Fault> {
    let units = list_units(env, kind, pools).await;
    units.map(Fact::StorageUnits).map_err(|error| disk_fault(&error, "list storage units"))
}

/// All external storage providers.
pub(crate) async fn query_providers(env: &NodeEnv) -> Result<Fact, Fault> {
    let to_fault = |error| disk_fault(&error, "list storage providers");
    let storage = env.storage.get(DiskTemplate::Ext).map_err(to_fault)?;
    let registry =
        storage.capabilities().providers.ok_or(StorageError::NotRegistered(DiskTemplate::Ext));
    registry.map_err(to_fault)?.list_providers().await.map(Fact::Providers).map_err(to_fault)
}

/// All logical volumes.
pub(crate) async fn query_volumes(env: &NodeEnv) -> Result<Fact, Fault> {
    let to_fault = |error| disk_fault(&error, "list volumes");
    let storage = env.storage.get(DiskTemplate::Plain).map_err(to_fault)?;
    let volumes = require_volume_groups(&*storage).map_err(to_fault)?.list_volumes().await;
    volumes.map(Fact::Volumes).map_err(to_fault)
}

/// Both calls are idempotent and fast, so repeating them is simpler than checking their outcome.
fn recover_by_repeating() -> BoxFuture<'static, Recovery> {
    async { Recovery::NotStarted }.boxed()
}

impl CallHandler for StorageModify {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let attempted = format!("change device {}", self.name);
            let to_fault = |error| disk_fault(&error, &attempted);
            let storage = env.storage.get(DiskTemplate::Plain).map_err(to_fault)?;
            let groups = require_volume_groups(&*storage).map_err(to_fault)?;
            groups.set_allocatable(&self.name, self.allocatable).await.map_err(to_fault)?;
            env.resources_changed.notify_one();
            Ok(CallOutcome::default())
        }
        .boxed()
    }

    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}

impl CallHandler for StorageRepair {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let attempted = format!("repair volume group {}", self.group);
            let to_fault = |error| disk_fault(&error, &attempted);
            let storage = env.storage.get(DiskTemplate::Plain).map_err(to_fault)?;
            let groups = require_volume_groups(&*storage).map_err(to_fault)?;
            groups.remove_missing(&self.group, self.remove_volumes).await.map_err(to_fault)?;
            env.resources_changed.notify_one();
            Ok(CallOutcome::default())
        }
        .boxed()
    }

    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}
