//! The `plain` template: disks that are LVM logical volumes.
//!
//! Volumes stay active, as in Ganeti. After a boot, a volume is activated when it is attached. Each
//! volume is tagged with the name of its instance, to help the administrator.

mod delta;
mod devices;
mod exclusive;
mod filter;
mod groups;
mod health;
pub(crate) mod report;
mod san;
mod setup;
mod snapshot;
pub(crate) mod snapshot_volumes;
mod thin;
pub(crate) mod tools;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::{Blocking, CommandRunner, Device, Pool};
use gantry_model::config::disks::{DiskProblem, StoragePool};
use gantry_model::config::{DiskLocation, DiskTemplate, Volume};
use gantry_model::errors::Fault;
use gantry_model::ids::DiskUuid;
use gantry_model::rpc::calls::{CallOutcome, DiskCreate, DiskRename, Recovery};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::report::LogicalVolume;
pub use self::san::SanStorage;
pub use self::setup::{create_group, list_machine_disks};
pub use self::thin::ThinStorage;
use self::tools::{LvmTools, VolumeName};
use crate::contract::grow::Grow;
use crate::contract::rename::Rename;
use crate::contract::volume_groups::VolumeGroups;
use crate::contract::{AllocatedSpace, Capabilities, DiskInfo, DiskIntent, PoolSpace, Storage};
use crate::error::StorageError;

/// How long the capacity of volume groups is cached for the node's reports, unless Gantry itself
/// changes it. A query costs about 50 ms of CPU time, which would be noticeable on idle nodes. A
/// longer time would delay the listing of a group that an administrator has just created.
const POOLS_AGE_MAX: Duration = Duration::from_secs(5 * 60);

/// The prefix of Ganeti's tag for the instance that a volume was created for.
pub(crate) const OWNER_TAG: &str = "originstname+";

/// The logical volumes in all volume groups of a node.
pub struct LvmStorage {
    pub(crate) tools: LvmTools,
    /// Where snapshots are copied.
    blocking: Arc<dyn Blocking>,
    pools: Mutex<Option<CachedPools>>,
    volume_cache: Mutex<Option<health::CachedVolumes>>,
    /// Held from selecting empty physical volumes until the new volume has been created on them.
    allocation_lock: tokio::sync::Mutex<()>,
    /// Held while a cache is filled. The backends that share this one are measured at the same
    /// time, and one scan serves them all.
    scan_lock: tokio::sync::Mutex<()>,
}

/// The capacity of all volume groups and the time at which it was measured.
struct CachedPools {
    measured_at: Instant,
    pools: Vec<(String, PoolSpace)>,
}

impl LvmStorage {
    /// Creates a backend that runs LVM commands with `runner`.
    #[must_use]
    pub fn new(runner: Arc<dyn CommandRunner>) -> Self {
        Self {
            tools: LvmTools::new(runner),
            blocking: Arc::new(Pool),
            pools: Mutex::default(),
            volume_cache: Mutex::default(),
            allocation_lock: tokio::sync::Mutex::default(),
            scan_lock: tokio::sync::Mutex::default(),
        }
    }

    /// Measures a volume group.
    ///
    /// # Errors
    /// `NoGroup` if it does not exist, and `Lvm` if LVM fails.
    pub async fn group_space(&self, group: &str) -> Result<PoolSpace, StorageError> {
        Ok(self.tools.require_group(group).await?.space)
    }

    fn cached_pools(&self) -> Option<Vec<(String, PoolSpace)>> {
        let pools = self.pools.lock();
        let fresh = pools.as_ref().filter(|cached| cached.measured_at.elapsed() < POOLS_AGE_MAX);
        fresh.map(|cached| cached.pools.clone())
    }

    pub(crate) fn set_cached_pools(&self, pools: Option<Vec<(String, PoolSpace)>>) {
        let pools = pools.map(|pools| CachedPools { measured_at: Instant::now(), pools });
        *self.pools.lock() = pools;
    }

    /// Returns a disk's volume, which must exist and be large enough.
    async fn require_volume(&self, disk: &Volume) -> Result<LogicalVolume, StorageError> {
        let name = name_of(disk)?;
        let found = self.tools.find(name).await?.ok_or_else(|| not_found(disk, name))?;
        if found.lv_size >= disk.size.bytes() {
            Ok(found)
        } else {
            Err(conflict(disk, name, &found))
        }
    }

    /// Returns a disk's volume if it exists, and checks that it has the size of a new volume.
    async fn find_created(&self, disk: &Volume) -> Result<Option<AllocatedSpace>, StorageError> {
        let name = name_of(disk)?;
        let stripes = stripes_of(disk);
        let Some(found) = self.tools.find(name).await? else { return Ok(None) };
        let rounding = found.vg_extent_size * u64::from(stripes);
        let sizes = disk.size.bytes()..disk.size.bytes() + rounding;
        if sizes.contains(&found.lv_size) {
            Ok(Some(AllocatedSpace { size_bytes: found.lv_size, reads_as_zeros: false }))
        } else {
            Err(conflict(disk, name, &found))
        }
    }

    async fn create_volume(&self, new: &DiskCreate) -> Result<AllocatedSpace, StorageError> {
        let disk = &new.disk;
        if disk.size.0 == 0 {
            return Err(StorageError::BadSize { size: disk.size });
        }
        // Every LVM command scans all devices, so the common case runs only `lvcreate`. If that
        // fails but the volume exists, an earlier attempt has created it.
        let name = name_of(disk)?;
        let result = self.run_lvcreate(disk, format!("{OWNER_TAG}{}", new.owner)).await;
        if matches!(result, Ok(true)) {
            return Ok(AllocatedSpace { size_bytes: disk.size.bytes(), reads_as_zeros: false });
        }
        match self.find_created(disk).await? {
            Some(allocated) => Ok(allocated),
            None => result.and(Err(not_found(disk, name))),
        }
    }

    /// Runs `lvcreate`. Returns whether the volume is known to have exactly the disk's size.
    async fn run_lvcreate(&self, disk: &Volume, tag: String) -> Result<bool, StorageError> {
        let name = name_of(disk)?;
        if let Some(spindles) = disk.location.spindles() {
            return self.create_exclusive(disk, spindles, &tag).await.map(|()| false);
        }
        let stripes = match stripes_of(disk) {
            1 => 1,
            requested => requested.min(self.tools.require_group(name.group).await?.n_usable),
        };
        self.tools.create(name, disk.size, stripes, &[tag]).await
    }

    async fn grow_volume(&self, disk: &Volume) -> Result<AllocatedSpace, StorageError> {
        let name = name_of(disk)?;
        let found = self.tools.find(name).await?.ok_or_else(|| not_found(disk, name))?;
        if found.lv_size < disk.size.bytes() {
            self.tools.extend(name, disk.size, &self.find_growth_devices(disk).await?).await?;
        }
        let size_bytes = self.require_volume(disk).await?.lv_size;
        Ok(AllocatedSpace { size_bytes, reads_as_zeros: false })
    }

    async fn rename_volume(&self, rename: &DiskRename) -> Result<(), StorageError> {
        if self.is_renamed(rename).await? {
            return Ok(());
        }
        let source = Volume { location: rename.from.clone(), ..rename.disk.clone() };
        let old = name_of(&source)?;
        let new = name_of(&rename.disk)?;
        let found = self.tools.find(old).await?.ok_or_else(|| not_found(&source, old))?;
        if found.lv_device_open {
            return Err(StorageError::InUse { name: old.to_string() });
        }
        if old.group != new.group {
            return Err(StorageError::CrossGroupRename {
                name: old.to_string(),
                group: new.group.into(),
            });
        }
        let tag = rename.owner.as_ref().map(|owner| format!("{OWNER_TAG}{owner}"));
        let tags = found.lv_tags.iter().map(String::as_str);
        let old_tags = tags.filter(|old| old.starts_with(OWNER_TAG) && tag.as_deref() != Some(old));
        self.tools.replace_tags(old, old_tags, tag.as_deref()).await?;
        if old.volume == new.volume {
            return Ok(());
        }
        self.tools.rename(old, new.volume).await
    }

    /// Whether the disk exists under its new name and not under the old one.
    async fn is_renamed(&self, rename: &DiskRename) -> Result<bool, StorageError> {
        let source = Volume { location: rename.from.clone(), ..rename.disk.clone() };
        let old = name_of(&source)?;
        let new = name_of(&rename.disk)?;
        let Some(found) = self.tools.find(new).await? else { return Ok(false) };
        if rename.from == rename.disk.location {
            // Only the owner changes.
            let owners = found.lv_tags.iter().filter_map(|tag| tag.strip_prefix(OWNER_TAG));
            return Ok(owners.eq(rename.owner.iter().map(|owner| owner.as_str())));
        }
        match self.tools.find(old).await? {
            Some(_) => Err(conflict(&rename.disk, new, &found)),
            None => Ok(true),
        }
    }

    async fn recover_intent(&self, intent: DiskIntent<'_>) -> Result<Recovery, StorageError> {
        let done = match intent {
            DiskIntent::Create(create) => {
                let created = self.find_created(&create.disk).await?;
                return Ok(created.map_or(Recovery::NotStarted, |allocated| {
                    Recovery::Done(allocated.into_outcome())
                }));
            }
            DiskIntent::Grow(grow) => {
                let found = self.tools.find(name_of(&grow.disk)?).await?;
                let size_bytes = found.map_or(0, |found| found.lv_size);
                if size_bytes < grow.disk.size.bytes() {
                    return Ok(Recovery::NotStarted);
                }
                let grown = AllocatedSpace { size_bytes, reads_as_zeros: false };
                return Ok(Recovery::Done(grown.into_outcome()));
            }
            DiskIntent::Remove(remove) => self.tools.find(name_of(&remove.disk)?).await?.is_none(),
            DiskIntent::Rename(rename) => self.is_renamed(rename).await?,
        };
        Ok(if done { Recovery::Done(CallOutcome::default()) } else { Recovery::NotStarted })
    }
}

fn name_of(disk: &Volume) -> Result<VolumeName<'_>, StorageError> {
    match &disk.location {
        DiskLocation::Plain { group, name, .. } | DiskLocation::Thin { group, name } => {
            Ok(VolumeName { group, volume: name })
        }
        _ => Err(StorageError::WrongTemplate {
            disk: disk.uuid,
            expected: DiskTemplate::Plain,
            actual: disk.template(),
        }),
    }
}

fn stripes_of(disk: &Volume) -> u32 {
    match disk.location {
        DiskLocation::Plain { stripes, spindles, .. } => spindles.unwrap_or(stripes).max(1),
        _ => 1,
    }
}

fn not_found(disk: &Volume, name: VolumeName<'_>) -> StorageError {
    StorageError::NotFound { disk: disk.uuid, location: format!("volume {name}") }
}

fn conflict(disk: &Volume, name: VolumeName<'_>, found: &LogicalVolume) -> StorageError {
    StorageError::Conflict {
        path: format!("volume {name}").into(),
        expected_bytes: disk.size.bytes(),
        actual_bytes: found.lv_size,
    }
}

impl Storage for LvmStorage {
    fn template(&self) -> DiskTemplate {
        DiskTemplate::Plain
    }

    fn capabilities(&self) -> Capabilities<'_> {
        let groups: &dyn VolumeGroups = self;
        Capabilities {
            grow: Some(self),
            rename: Some(self),
            snapshot: Some(self),
            user_snapshots: Some(self),
            groups: Some(groups),
            ..Capabilities::default()
        }
    }

    fn list_pools(&self) -> BoxFuture<'_, Result<Vec<(String, PoolSpace)>, StorageError>> {
        Box::pin(async {
            let _scanning = self.scan_lock.lock().await;
            if let Some(cached) = self.cached_pools() {
                return Ok(cached);
            }
            let groups = self.tools.list_groups().await?;
            let pools: Vec<_> =
                groups.into_iter().map(|(name, group)| (name, group.space)).collect();
            self.set_cached_pools(Some(pools.clone()));
            Ok(pools)
        })
    }

    /// This also covers thin volumes.
    fn list_disk_problems(
        &self,
    ) -> BoxFuture<'_, Result<Vec<(DiskUuid, DiskProblem)>, StorageError>> {
        Box::pin(async { Ok(health::find_disk_problems(&self.cached_volumes().await?)) })
    }

    fn pool_space<'a>(
        &'a self,
        pool: &'a StoragePool,
    ) -> BoxFuture<'a, Result<PoolSpace, StorageError>> {
        Box::pin(self.group_space(pool.name()))
    }

    fn create<'a>(
        &'a self,
        new: &'a DiskCreate,
    ) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        Box::pin(async {
            let created = self.create_volume(new).await;
            self.set_cached_pools(None);
            created
        })
    }

    fn remove<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async {
            let name = name_of(disk)?;
            self.remove_snapshots(disk).await?;
            let removed = self.tools.remove(name).await;
            self.set_cached_pools(None);
            removed
        })
    }

    fn find<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Option<DiskInfo>, StorageError>> {
        Box::pin(async {
            let name = name_of(disk)?;
            let found = self.tools.find(name).await?;
            if found.as_ref().is_some_and(LogicalVolume::is_pool) {
                let reason = format!("{name} is a pool for other volumes, and cannot be a disk");
                return Err(StorageError::NotSetUp { reason });
            }
            Ok(found.map(|volume| DiskInfo {
                size_bytes: volume.lv_size,
                in_use: volume.lv_device_open,
            }))
        })
    }

    fn attach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Device, StorageError>> {
        Box::pin(async {
            let name = name_of(disk)?;
            if !self.require_volume(disk).await?.lv_active {
                self.tools.activate(name).await?;
            }
            Ok(Device::Path(PathBuf::from("/dev").join(name.group).join(name.volume)))
        })
    }

    fn detach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async { name_of(disk).map(drop) })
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

impl Grow for LvmStorage {
    fn grow<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        Box::pin(async {
            let grown = self.grow_volume(disk).await;
            self.set_cached_pools(None);
            grown
        })
    }
}

impl Rename for LvmStorage {
    fn rename<'a>(&'a self, rename: &'a DiskRename) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(self.rename_volume(rename))
    }
}
