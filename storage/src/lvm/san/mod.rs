//! The `san` template: logical volumes in a volume group that all nodes see.
//!
//! - The group has the cluster's system ID, so LVM on the nodes neither activates nor changes it.
//! - A volume is active only while it is attached.
//! - A tag says how much of a volume has been zeroed. Only that much counts as the disk.

mod locking;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::{Blocking, BulkWriter, CommandRunner, Device};
use gantry_model::config::disks::StoragePool;
use gantry_model::config::{DiskLocation, DiskTemplate, Volume};
use gantry_model::ids::ClusterUuid;
use gantry_model::rpc::calls::{DiskCreate, Recovery};
use gantry_model::units::MiB;
use gantry_model::verify::{Code, HealthCheck, HealthReport, Problem, SanDevice};

use self::locking::MetadataLock;
use super::devices;
use super::report::{LogicalVolume, PHYSICAL_FIELDS, PhysicalVolume};
use super::tools::{LVM, LvmTools, VolumeName, lvm_error, output_contains, sum_by_group};
use crate::content::{io_error, open, run};
use crate::contract::cluster_lock::{ClusterLock, SharedMetadata};
use crate::contract::grow::Grow;
use crate::contract::{
    AllocatedSpace, Capabilities, DiskInfo, DiskIntent, PoolSpace, Storage, check_min_size,
    recover_by_finding,
};
use crate::device_lock::DeviceLock;
use crate::error::StorageError;

type StorageFuture<'a, T = ()> = BoxFuture<'a, Result<T, StorageError>>;

/// Followed by the number of bytes at the start of the volume that hold no data of removed disks.
const ZEROED_TAG: &str = "gantry+zeroed+";

/// The volumes in the volume groups that a node reaches over a SAN.
pub struct SanStorage {
    /// These only read the metadata.
    tools: LvmTools,
    system_id: String,
    lock: MetadataLock,
    blocking: Arc<dyn Blocking>,
}

fn name_of(disk: &Volume) -> Result<VolumeName<'_>, StorageError> {
    match &disk.location {
        DiskLocation::San { group, name } => Ok(VolumeName { group, volume: name }),
        _ => Err(StorageError::wrong_template(DiskTemplate::San, disk)),
    }
}

/// `None` for a volume whose creation has not finished.
fn zeroed_bytes(volume: &LogicalVolume) -> Option<u64> {
    volume.lv_tags.iter().find_map(|tag| tag.strip_prefix(ZEROED_TAG)?.parse().ok())
}

fn device_path(name: VolumeName<'_>) -> PathBuf {
    PathBuf::from(format!("/dev/{name}"))
}

impl SanStorage {
    /// Creates a backend for the groups of `cluster`. `lock_file` must be on a local file system.
    #[must_use]
    pub fn new(
        runner: Arc<dyn CommandRunner>,
        blocking: Arc<dyn Blocking>,
        cluster: ClusterUuid,
        lock_file: PathBuf,
    ) -> Self {
        let system_id = format!("gantry-{cluster}");
        let tools = LvmTools::new(runner).with_system_id(&system_id);
        Self { tools, system_id, lock: MetadataLock::new(lock_file), blocking }
    }

    /// Returns the devices of a group that is this cluster's, or that is empty and nobody's.
    async fn require_group(&self, group: &str) -> Result<Vec<PhysicalVolume>, StorageError> {
        let refuse = |reason| Err(StorageError::NotSetUp { reason });
        if !self.tools.runner.has_program(LVM.as_ref()) {
            return refuse("LVM is not installed; install the package lvm2".to_owned());
        }
        let fields = format!("{PHYSICAL_FIELDS},pv_uuid,vg_systemid,lv_count");
        let report = self.tools.run_report("pvs", &fields, &["--foreign"]).await;
        let mut devices = report.map_err(lvm_error("list", &"devices"))?.pv;
        devices.retain(|device| device.vg_name == group);
        match devices.first().map(|device| (device.vg_systemid.as_str(), device.lv_count)) {
            None => refuse(format!(
                "this node sees no volume group {group}; log in to the SAN, or create the group \
                 with `vgcreate` on one node"
            )),
            Some(("", 0)) => Ok(devices),
            Some((owner, _)) if owner == self.system_id => Ok(devices),
            Some(("", _)) => {
                refuse(format!("volume group {group} has other volumes; use an empty group"))
            }
            Some((owner, _)) => refuse(format!(
                "volume group {group} belongs to {owner}; see \"system ID\" in docs/san.md"
            )),
        }
    }

    async fn measure(&self, group: &str) -> Result<PoolSpace, StorageError> {
        let groups = sum_by_group(self.require_group(group).await?);
        let space = groups.get(group).map(|found| found.space).unwrap_or_default();
        Ok(PoolSpace::new(space.total, space.free))
    }

    async fn allocate(&self, name: VolumeName<'_>, size: MiB) -> Result<(), StorageError> {
        self.lock
            .change(&self.tools, |tools| async move {
                let devices = self.require_group(name.group).await?;
                if devices.iter().any(|device| device.vg_systemid.is_empty()) {
                    let claim =
                        tools.run("vgchange", ["-y", "--systemid", &self.system_id, name.group]);
                    claim.await.map_err(lvm_error("set the system ID of", &name.group))?;
                }
                let bytes = format!("{}b", size.bytes());
                let inactive = ["-y", "-an", "-ky", "-Zn", "-Wn"];
                let arguments =
                    inactive.into_iter().chain(["-L", &bytes, "-n", name.volume, name.group]);
                match tools.run("lvcreate", arguments).await {
                    Err(error) if output_contains(&error, "nsufficient") => {
                        Err(StorageError::NoSpace {
                            path: name.to_string().into(),
                            size,
                            source: None,
                        })
                    }
                    created => created.map(drop).map_err(lvm_error("create", &name)),
                }
            })
            .await
    }

    /// Maps the volume as the metadata now describe it. Another node may have grown it.
    async fn activate(
        &self,
        name: VolumeName<'_>,
        found: &LogicalVolume,
    ) -> Result<(), StorageError> {
        if !found.lv_active {
            return self.tools.set_active(name, true).await;
        }
        let refreshed = self.tools.run("lvchange", ["-y", "--refresh", &name.to_string()]).await;
        refreshed.map(drop).map_err(lvm_error("refresh", &name))
    }

    async fn deactivate(&self, name: VolumeName<'_>) -> Result<(), StorageError> {
        match self.tools.set_active(name, false).await {
            Err(StorageError::Lvm { source, .. }) if output_contains(&source, "in use") => {
                Err(StorageError::InUse { name: name.to_string() })
            }
            outcome => outcome,
        }
    }

    /// Zeroes the space that a creation or growth has added, and returns the size of the volume.
    async fn zero_new_space(&self, disk: &Volume) -> Result<u64, StorageError> {
        let name = name_of(disk)?;
        let found = self.tools.find(name).await?;
        let size_bytes = check_min_size(disk, found.as_ref().map(|found| found.lv_size))?;
        let found = found.unwrap_or_default();
        let new_space = zeroed_bytes(&found).unwrap_or(0)..size_bytes;
        if new_space.is_empty() {
            return Ok(size_bytes);
        }
        self.activate(name, &found).await?;
        let path = device_path(name);
        let zero = move || {
            let _guard = DeviceLock::acquire(&path);
            let device = open(&path)?;
            let zeroed = BulkWriter::new(&device).zero(new_space);
            zeroed.and_then(|()| device.sync_all()).map_err(io_error("wipe", &path))
        };
        let zeroed = run(&*self.blocking, "wipe a volume", zero).await;
        let restored = if found.lv_active { Ok(()) } else { self.deactivate(name).await };
        zeroed.and(restored)?;

        let tag = format!("{ZEROED_TAG}{size_bytes}");
        let old_tags = found.lv_tags.iter().filter(|tag| tag.starts_with(ZEROED_TAG));
        let old_tags: Vec<&str> = old_tags.map(String::as_str).collect();
        let record = |tools: LvmTools| async move {
            tools.replace_tags(name, old_tags.into_iter(), Some(&tag)).await
        };
        self.lock.change(&self.tools, record).await.map(|()| size_bytes)
    }

    async fn create_volume(&self, disk: &Volume) -> Result<AllocatedSpace, StorageError> {
        let name = name_of(disk)?;
        let expected_bytes = disk.size.bytes();
        if expected_bytes == 0 {
            return Err(StorageError::BadSize { size: disk.size });
        }
        self.require_group(name.group).await?;
        let found = self.tools.find(name).await?;
        match &found {
            None => self.allocate(name, disk.size).await?,
            Some(found) => {
                let actual_bytes = found.lv_size;
                if !(expected_bytes..expected_bytes + found.vg_extent_size).contains(&actual_bytes)
                {
                    let path = format!("volume {name}").into();
                    return Err(StorageError::Conflict { path, expected_bytes, actual_bytes });
                }
            }
        }
        let reads_as_zeros = found.as_ref().and_then(zeroed_bytes).is_none();
        Ok(AllocatedSpace { size_bytes: self.zero_new_space(disk).await?, reads_as_zeros })
    }

    async fn examine(
        &self,
        check: &HealthCheck,
        pool: &StoragePool,
        report: &mut HealthReport,
    ) -> Result<(), StorageError> {
        let group = pool.name();
        let runner = &*self.tools.runner;
        let mut present = self.require_group(group).await?;
        let n_devices = present.len();
        present.retain(|device| !device.pv_missing);
        if present.len() < n_devices {
            let text = format!("a device of {pool} is missing");
            let fix = "check the logins there, with `pvs --foreign` and `multipath -ll`".to_owned();
            report.problems.push(Problem::new(Code::NodeStorage, text, fix));
        }
        for device in &present {
            let n_paths = devices::count_working_paths(runner, &device.pv_name).await;
            report.san_devices.push(SanDevice {
                group: group.to_owned(),
                uuid: device.pv_uuid.clone(),
                n_paths: u32::try_from(n_paths).unwrap_or(u32::MAX),
            });
        }
        let paths = present.iter().map(|device| device.pv_name.as_str()).collect();
        report.problems.extend(devices::find_problems(runner, group, paths).await?);
        let mut volumes = self.tools.list_volumes_with_health().await?;
        volumes.retain(|volume| volume.vg_name == group);
        let idle = volumes.iter().filter(|volume| is_idle(volume));
        report.leftovers.extend(idle.map(idle_volume_problem));
        if check.lists_san_volumes {
            let names = volumes.iter().map(|volume| format!("{group}/{}", volume.lv_name));
            report.san_volumes.extend(names);
        }
        Ok(())
    }
}

/// Whether a volume is active, but not open.
fn is_idle(volume: &LogicalVolume) -> bool {
    volume.lv_attr.get(4..6) == Some("a-")
}

fn idle_volume_problem(LogicalVolume { vg_name, lv_name, .. }: &LogicalVolume) -> Problem {
    let text = format!("volume {vg_name}/{lv_name} is active here, but nothing uses it");
    let fix = format!("run `dmsetup remove /dev/{vg_name}/{lv_name}` there; its data stay");
    Problem::new(Code::NodeStorage, text, fix).error_if(false)
}

impl Storage for SanStorage {
    fn template(&self) -> DiskTemplate {
        DiskTemplate::San
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities { grow: Some(self), shared_metadata: Some(self), ..Capabilities::default() }
    }

    fn list_pools(&self) -> StorageFuture<'_, Vec<(String, PoolSpace)>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn check_health<'a>(
        &'a self,
        check: &'a HealthCheck,
        pool: &'a StoragePool,
        report: &'a mut HealthReport,
    ) -> StorageFuture<'a> {
        Box::pin(self.examine(check, pool, report))
    }

    fn pool_space<'a>(&'a self, pool: &'a StoragePool) -> StorageFuture<'a, PoolSpace> {
        Box::pin(self.measure(pool.name()))
    }

    fn create<'a>(&'a self, new: &'a DiskCreate) -> StorageFuture<'a, AllocatedSpace> {
        Box::pin(self.create_volume(&new.disk))
    }

    fn remove<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a> {
        Box::pin(async {
            let name = name_of(disk)?;
            match self.tools.find(name).await? {
                None => return Ok(()),
                Some(found) if found.lv_active => self.deactivate(name).await?,
                Some(_) => {}
            }
            self.lock.change(&self.tools, |tools| async move { tools.remove(name).await }).await
        })
    }

    fn find<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a, Option<DiskInfo>> {
        Box::pin(async {
            let Some(found) = self.tools.find(name_of(disk)?).await? else { return Ok(None) };
            let in_use = found.lv_device_open;
            Ok(zeroed_bytes(&found).map(|size_bytes| DiskInfo { size_bytes, in_use }))
        })
    }

    fn attach<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a, Device> {
        Box::pin(async {
            let name = name_of(disk)?;
            let found = self.tools.find(name).await?.unwrap_or_default();
            // A guest sees the whole volume, also the part from a growth that was interrupted.
            if check_min_size(disk, zeroed_bytes(&found))? < found.lv_size {
                self.zero_new_space(disk).await?;
            }
            self.activate(name, &found).await?;
            Ok(Device::Path(device_path(name)))
        })
    }

    fn detach<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a> {
        Box::pin(async {
            let name = name_of(disk)?;
            match self.tools.find(name).await? {
                Some(found) if found.lv_active => self.deactivate(name).await,
                _ => Ok(()),
            }
        })
    }

    fn recover<'a>(&'a self, intent: DiskIntent<'a>) -> BoxFuture<'a, Recovery> {
        Box::pin(async move {
            // A volume that was never zeroed is no disk, but must still be removed.
            if let (DiskIntent::Remove(_), Ok(name)) = (intent, name_of(intent.disk()))
                && self.tools.find(name).await.is_ok_and(|found| found.is_some())
            {
                return Recovery::NotStarted;
            }
            recover_by_finding(self, intent, false).await
        })
    }
}

impl Grow for SanStorage {
    fn grow<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a, AllocatedSpace> {
        Box::pin(async move {
            let name = name_of(disk)?;
            let found = self.tools.find(name).await?;
            let is_smaller = |bytes: u64| bytes < disk.size.bytes();
            if found.as_ref().is_some_and(|found| is_smaller(found.lv_size)) {
                let extend =
                    |tools: LvmTools| async move { tools.extend(name, disk.size, &[]).await };
                self.lock.change(&self.tools, extend).await?;
            }
            let reads_as_zeros = found.as_ref().and_then(zeroed_bytes).is_some_and(is_smaller);
            Ok(AllocatedSpace { size_bytes: self.zero_new_space(disk).await?, reads_as_zeros })
        })
    }
}

impl SharedMetadata for SanStorage {
    fn serve(&self, lock: Arc<dyn ClusterLock>) -> BoxFuture<'_, Infallible> {
        Box::pin(self.lock.serve(lock))
    }
}
