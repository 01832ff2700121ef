//! The `drbd` template: disks that DRBD replicates between logical volumes on two nodes.
//!
//! A replica keeps running and stays connected while its guest is stopped, so the next start does
//! not wait for a connection. After the node boots, a replica starts when it is first used.
//!
//! Gantry uses neither `drbdadm` nor DRBD's configuration files. Each command gets all its options.

mod fencing;
pub(crate) mod ganeti;
mod names;
mod options;
mod replica;
mod resource;
mod status;
mod volumes;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::{CommandRunner, Device};
use gantry_model::config::disks::{DiskProblem, StoragePool};
use gantry_model::config::{DiskTemplate, MirrorRole, MirrorState, Volume};
use gantry_model::errors::Fault;
use gantry_model::ids::DiskUuid;
use gantry_model::rpc::calls::{CallOutcome, DiskCreate, DiskRename, Recovery, ReplicaChange};
use gantry_model::verify::{HealthCheck, HealthReport};

use self::resource::Resource;
use self::status::DiskState;
use crate::contract::grow::Grow;
use crate::contract::mirror::{Arbiter, ArbiterSlot, Mirror, ObservedReplica, Suspension};
use crate::contract::rename::Rename;
use crate::contract::{AllocatedSpace, Capabilities, DiskInfo, DiskIntent, PoolSpace, Storage};
use crate::error::StorageError;
use crate::lvm::snapshot_volumes::OnLogicalVolumes;
use crate::lvm::{LvmStorage, OWNER_TAG};

/// How long a replica waits for its peer before it is used alone. DRBD tries to connect every ten
/// seconds, so with a shorter timeout an outdated replica could be used although the up-to-date one
/// is reachable. A longer timeout delays every start while the secondary node is down.
const PEER_TIMEOUT: Duration = Duration::from_secs(15);

/// The DRBD replicas on one node.
pub struct DrbdStorage {
    runner: Arc<dyn CommandRunner>,
    lvm: Arc<LvmStorage>,
    peer_timeout: Duration,
    arbiter: ArbiterSlot,
}

impl DrbdStorage {
    /// Creates a backend whose replicas are stored in the volume groups of `lvm`.
    #[must_use]
    pub fn new(runner: Arc<dyn CommandRunner>, lvm: Arc<LvmStorage>) -> Self {
        Self { runner, lvm, peer_timeout: PEER_TIMEOUT, arbiter: ArbiterSlot::default() }
    }

    /// Overrides how long a replica waits for its peer. For tests with replicas that have no peer.
    #[must_use]
    pub fn with_peer_timeout(self, peer_timeout: Duration) -> Self {
        Self { peer_timeout, ..self }
    }

    fn resource<'a>(&'a self, disk: &'a Volume) -> Result<Resource<'a>, StorageError> {
        if disk.size.0 == 0 {
            return Err(StorageError::BadSize { size: disk.size });
        }
        Resource::new(&*self.runner, disk)
    }

    async fn find_replica(&self, disk: &Volume) -> Result<Option<DiskInfo>, StorageError> {
        let resource = self.resource(disk)?;
        let Some(volumes) = self.find_volumes(&resource).await? else { return Ok(None) };
        let status = resource.query_status().await?.unwrap_or_default();
        let device_bytes = Some(status.size_kib * 1024).filter(|bytes| *bytes > 0);
        let size_bytes = device_bytes.unwrap_or(volumes.data.lv_size);
        Ok(Some(DiskInfo { size_bytes, in_use: status.is_primary }))
    }

    async fn attach_replica(&self, disk: &Volume) -> Result<Device, StorageError> {
        let resource = self.resource(disk)?;
        let is_shared = self.query_mirror_state(&resource).await?.role == Some(MirrorRole::Shared);
        if !is_shared {
            self.open(&resource, false, false).await?;
        }
        let actual_bytes = replica::require_running_status(&resource).await?.size_kib * 1024;
        if actual_bytes < disk.size.bytes() {
            let path = resource.device();
            let expected_bytes = disk.size.bytes();
            return Err(StorageError::Conflict { path, expected_bytes, actual_bytes });
        }
        Ok(Device::Path(resource.device()))
    }

    /// Repeats anything that has not certainly finished. Each operation resumes where it stopped.
    async fn recover_intent(&self, intent: DiskIntent<'_>) -> Result<Recovery, StorageError> {
        match intent {
            DiskIntent::Create(create) => {
                let resource = self.resource(&create.disk)?;
                if self.find_volumes(&resource).await?.is_some() {
                    self.create_replica(&resource, &create.owner).await?;
                    return Ok(Recovery::Done(allocated_space(&create.disk).into_outcome()));
                }
            }
            DiskIntent::Remove(remove) => {
                let resource = self.resource(&remove.disk)?;
                // The data volume is removed last.
                let is_gone = self.lvm.tools.find(resource.data).await?.is_none()
                    && self.lvm.tools.find(resource.meta).await?.is_none()
                    && resource.query_status().await?.is_none();
                if is_gone {
                    return Ok(Recovery::Done(CallOutcome::default()));
                }
            }
            DiskIntent::Grow(_) | DiskIntent::Rename(_) => {}
        }
        Ok(Recovery::NotStarted)
    }
}

fn allocated_space(disk: &Volume) -> AllocatedSpace {
    AllocatedSpace { size_bytes: disk.size.bytes(), reads_as_zeros: false }
}

impl Storage for DrbdStorage {
    fn template(&self) -> DiskTemplate {
        DiskTemplate::Drbd
    }

    fn capabilities(&self) -> Capabilities<'_> {
        let grow = Some(self as _);
        let rename = Some(self as _);
        let mirror = Some(self as _);
        let user_snapshots = Some(self as _);
        Capabilities { grow, rename, mirror, user_snapshots, ..Capabilities::default() }
    }

    fn list_pools(&self) -> BoxFuture<'_, Result<Vec<(String, PoolSpace)>, StorageError>> {
        self.lvm.list_pools()
    }

    fn list_disk_problems(
        &self,
    ) -> BoxFuture<'_, Result<Vec<(DiskUuid, DiskProblem)>, StorageError>> {
        Box::pin(async {
            let running = resource::list_running(&*self.runner).await?.into_iter();
            Ok(running.filter_map(|(disk, status)| Some((disk, status.disk_problem()?))).collect())
        })
    }

    fn check_health<'a>(
        &'a self,
        check: &'a HealthCheck,
        pool: &'a StoragePool,
        report: &'a mut HealthReport,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async {
            resource::check_health(&*self.runner, check, report).await;
            self.pool_space(pool).await.map(drop)
        })
    }

    fn pool_space<'a>(
        &'a self,
        pool: &'a StoragePool,
    ) -> BoxFuture<'a, Result<PoolSpace, StorageError>> {
        self.lvm.pool_space(pool)
    }

    fn create<'a>(
        &'a self,
        new: &'a DiskCreate,
    ) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        Box::pin(async {
            self.create_replica(&self.resource(&new.disk)?, &new.owner).await?;
            Ok(allocated_space(&new.disk))
        })
    }

    fn remove<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async {
            let resource = self.resource(disk)?;
            self.release(&resource).await?;
            self.lvm.remove_snapshots(disk).await?;
            let removed = self.lvm.tools.remove(resource.data).await;
            self.lvm.set_cached_pools(None);
            removed
        })
    }

    fn find<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Option<DiskInfo>, StorageError>> {
        Box::pin(self.find_replica(disk))
    }

    fn attach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Device, StorageError>> {
        Box::pin(self.attach_replica(disk))
    }

    fn detach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async { replica::close(&self.resource(disk)?).await })
    }

    fn recover<'a>(&'a self, intent: DiskIntent<'a>) -> BoxFuture<'a, Recovery> {
        Box::pin(async move {
            self.recover_intent(intent).await.unwrap_or_else(|error| {
                let fault = Fault::from_error(error.code(), "ask what became of a disk", &error);
                Recovery::Unknown(fault.one_line())
            })
        })
    }
}

/// Each node has its own copy of a snapshot, which DRBD does not replicate.
impl OnLogicalVolumes for DrbdStorage {
    fn lvm(&self) -> &LvmStorage {
        &self.lvm
    }
}

impl Grow for DrbdStorage {
    fn grow<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        Box::pin(async {
            self.grow_replica(&self.resource(disk)?).await.map(|()| allocated_space(disk))
        })
    }
}

/// The volumes keep their names. Only their owner tag changes.
impl Rename for DrbdStorage {
    fn rename<'a>(&'a self, rename: &'a DiskRename) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async {
            let resource = self.resource(&rename.disk)?;
            let tags = self.require_volumes(&resource).await?.data.lv_tags;
            let new = rename.owner.as_ref().map(|owner| format!("{OWNER_TAG}{owner}"));
            let is_old = |tag: &&String| tag.starts_with(OWNER_TAG) && Some(*tag) != new.as_ref();
            for name in [resource.meta, resource.data] {
                let old = tags.iter().filter(is_old).map(String::as_str);
                self.lvm.tools.replace_tags(name, old, new.as_deref()).await?;
            }
            Ok(())
        })
    }
}

impl Mirror for DrbdStorage {
    fn set_arbiter(&self, arbiter: Arc<dyn Arbiter>) {
        self.arbiter.set(arbiter);
    }

    fn observe(&self) -> BoxFuture<'_, Result<Vec<ObservedReplica>, StorageError>> {
        Box::pin(fencing::observe(&*self.runner))
    }

    fn set_fencing(&self, disk: DiskUuid, is_on: bool) -> BoxFuture<'_, Result<(), StorageError>> {
        Box::pin(async move {
            let mut running = resource::list_running(&*self.runner).await?.into_iter();
            let status = running.find_map(|(uuid, status)| (uuid == disk).then_some(status));
            fencing::set_policy(&*self.runner, disk, &status.unwrap_or_default(), is_on).await
        })
    }

    fn resume(&self, suspension: Suspension) -> BoxFuture<'_, Result<(), StorageError>> {
        Box::pin(async move {
            fencing::answer_handler(suspension, fencing::HandlerExitCode::PeerOutdated)
        })
    }

    fn stop_all(&self) -> BoxFuture<'_, Result<Vec<DiskUuid>, StorageError>> {
        Box::pin(resource::stop_all(&*self.runner))
    }

    fn set_role<'a>(
        &'a self,
        disk: &'a Volume,
        role: MirrorRole,
        force: bool,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async move {
            let resource = self.resource(disk)?;
            if role != MirrorRole::Secondary {
                return self.open(&resource, role == MirrorRole::Shared, force).await;
            }
            replica::close(&resource).await?;
            self.start(&resource).await
        })
    }

    fn change<'a>(
        &'a self,
        disk: &'a Volume,
        change: &'a ReplicaChange,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async move {
            let resource = &self.resource(disk)?;
            match change {
                ReplicaChange::Connect => self.start(resource).await,
                ReplicaChange::Outdate => {
                    self.start(resource).await?;
                    match resource.outdate().await {
                        // The replica is connected, so DRBD already knows whether it is outdated.
                        Err(StorageError::Drbd {
                            status: Some(resource::EXIT_REFUSED), ..
                        }) => Ok(()),
                        outdated => outdated,
                    }
                }
                ReplicaChange::Verify => {
                    self.start(resource).await?;
                    // A primary replica would already know if it were outdated.
                    if !replica::require_running_status(resource).await?.is_primary {
                        self.await_peer(resource).await?;
                    }
                    Ok(())
                }
                ReplicaChange::Renew { mark, owner, keeps_old } => {
                    self.renew(resource, *mark, owner, *keeps_old).await
                }
                ReplicaChange::Confirm => Ok(()),
                ReplicaChange::Discard => self.discard(resource).await,
                ReplicaChange::DetachStorage => match resource.query_status().await? {
                    Some(status) if status.disk != DiskState::Diskless => {
                        resource.detach_failed().await
                    }
                    _ => Ok(()),
                },
                ReplicaChange::DropOld => self.remove_replaced_volumes(resource).await,
                ReplicaChange::Adopt { owner } => self.adopt(resource, owner).await,
                ReplicaChange::Release => self.release(resource).await,
            }
        })
    }

    fn stop<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async { replica::stop(&self.resource(disk)?).await })
    }

    fn state<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<MirrorState, StorageError>> {
        Box::pin(async { self.query_mirror_state(&self.resource(disk)?).await })
    }
}
