//! The `zfs` template: disks that are sparse ZFS volumes.
//!
//! Reserving a volume's space would make each of its snapshots need that space again. So a pool may
//! be overcommitted, but each new disk must fit into the remaining space.

mod health;
mod tools;
mod udev;
mod versions;

use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::{Blocking, CommandRunner, Device};
use gantry_model::config::disks::{StoragePool, ZFS_DATASET};
use gantry_model::config::{DiskLocation, DiskTemplate, Volume};
use gantry_model::rpc::calls::{DiskCreate, Recovery};
use gantry_model::units::MiB;
use gantry_model::verify::{HealthCheck, HealthReport};
use tokio::sync::{Mutex, OnceCell};

use self::tools::{FileSystem, ZfsTools, device_path, root_of};
use crate::content::discard::discard;
use crate::contract::grow::Grow;
use crate::contract::{
    AllocatedSpace, Capabilities, DiskInfo, DiskIntent, PoolSpace, Storage, check_min_size,
    recover_by_finding,
};
use crate::error::StorageError;

type StorageFuture<'a, T = ()> = BoxFuture<'a, Result<T, StorageError>>;

/// How often a volume must be found claimed. A probe claims it for a moment, and so do those of
/// the health check and of udev's helpers.
const CLAIM_PROBES: u32 = 10;

/// The volumes in all ZFS pools of a node.
pub struct ZfsStorage {
    tools: ZfsTools,
    blocking: Arc<dyn Blocking>,
    rules_file: PathBuf,
    has_rules: OnceCell<()>,
    /// Held while volumes are retired or destroyed, which can affect those of other disks.
    versions_lock: Mutex<()>,
}

/// Where a disk is.
struct ZfsDisk<'a> {
    pool: &'a str,
    /// The full name of its volume.
    volume: String,
}

impl<'a> ZfsDisk<'a> {
    fn new(disk: &'a Volume) -> Result<Self, StorageError> {
        let DiskLocation::Zfs { pool, name } = &disk.location else {
            return Err(StorageError::wrong_template(DiskTemplate::Zfs, disk));
        };
        Ok(Self { pool, volume: format!("{}/{name}", parent_in(pool)) })
    }
}

/// The file system of Gantry's volumes.
fn parent_in(pool: &str) -> String {
    format!("{pool}/{ZFS_DATASET}")
}

impl ZfsStorage {
    /// Creates a backend that runs the ZFS commands with `runner`.
    #[must_use]
    pub fn new(runner: Arc<dyn CommandRunner>, blocking: Arc<dyn Blocking>) -> Self {
        Self {
            tools: ZfsTools { runner },
            blocking,
            rules_file: udev::RULES_FILE.into(),
            has_rules: OnceCell::new(),
            versions_lock: Mutex::default(),
        }
    }

    /// Writes the rules for udev to another file. For tests that run no real ZFS.
    #[must_use]
    pub fn with_rules_file(self, rules_file: PathBuf) -> Self {
        Self { rules_file, ..self }
    }

    async fn install_rules(&self) -> Result<(), StorageError> {
        let install =
            || udev::install_rules(&*self.tools.runner, &*self.blocking, &self.rules_file);
        self.has_rules.get_or_try_init(install).await.map(drop)
    }

    fn check_loaded(&self) -> Result<(), StorageError> {
        if self.tools.is_usable() {
            return Ok(());
        }
        let reason = "ZFS is not loaded; install the packages zfs-dkms and zfsutils-linux, and run \
                      `modprobe zfs`";
        Err(StorageError::NotSetUp { reason: reason.to_owned() })
    }

    /// Returns the file system whose limits apply to new volumes in `pool`.
    async fn require_pool(&self, pool: &str) -> Result<FileSystem, StorageError> {
        self.check_loaded()?;
        let all = self.tools.list_file_systems().await?;
        if let Some(parent) = health::find_parent(&all, pool) {
            return Ok(parent.clone());
        }
        let root = root_of(pool);
        let fix = match health::find_parent(&all, root) {
            Some(_) => format!("run `zfs create {pool}`"),
            None => format!("run `zpool import {root}`; only a new pool needs `zpool create`"),
        };
        let reason = format!("{pool} does not exist on this node; {fix}");
        Err(StorageError::NotSetUp { reason })
    }

    async fn require_writable(&self, pool: &str) -> Result<FileSystem, StorageError> {
        let parent = self.require_pool(pool).await?;
        if !parent.is_read_only {
            return Ok(parent);
        }
        let name = parent.name;
        let reason = format!("{name} is read-only; `zfs get readonly {name}` shows why");
        Err(StorageError::NotSetUp { reason })
    }

    async fn check_space(&self, disk: &ZfsDisk<'_>, size: MiB) -> Result<FileSystem, StorageError> {
        let parent = self.require_writable(disk.pool).await?;
        if parent.space().free < size {
            return Err(StorageError::NoSpace { path: (&disk.volume).into(), size, source: None });
        }
        Ok(parent)
    }

    async fn query_size(&self, volume: &Volume) -> Result<Option<u64>, StorageError> {
        let disk = ZfsDisk::new(volume)?;
        self.check_loaded()?;
        let found = self.tools.list("volume", "0", &disk.volume).await?.unwrap_or_default().pop();
        if found.is_none() {
            // The disks of a pool that is not imported must not count as lost.
            self.require_pool(disk.pool).await?;
        }
        Ok(found.map(|found| found.size_bytes))
    }

    /// Whether the volume is mounted, or is a part of another device. ZFS does not tell whether it
    /// is merely open.
    async fn is_claimed(&self, disk: &ZfsDisk<'_>) -> Result<bool, StorageError> {
        for _ in 1..CLAIM_PROBES {
            if !self.probe_claim(disk).await? {
                return Ok(false);
            }
            tokio::time::sleep(tools::RETRY_DELAY).await;
        }
        self.probe_claim(disk).await
    }

    async fn probe_claim(&self, disk: &ZfsDisk<'_>) -> Result<bool, StorageError> {
        let path = device_path(&disk.volume);
        let probe = move || {
            let opened =
                std::fs::File::options().read(true).custom_flags(nix::libc::O_EXCL).open(path);
            Ok(opened.is_err_and(|error| error.kind() == std::io::ErrorKind::ResourceBusy))
        };
        crate::content::run(&*self.blocking, "inspect a volume", probe).await
    }

    async fn check_unclaimed(&self, disk: &ZfsDisk<'_>) -> Result<(), StorageError> {
        if self.is_claimed(disk).await? {
            return Err(StorageError::InUse { name: disk.volume.clone() });
        }
        Ok(())
    }

    async fn create_volume(&self, volume: &Volume) -> Result<AllocatedSpace, StorageError> {
        let disk = ZfsDisk::new(volume)?;
        let expected_bytes = volume.size.bytes();
        match self.query_size(volume).await? {
            _ if expected_bytes == 0 => Err(StorageError::BadSize { size: volume.size }),
            Some(size_bytes) if size_bytes == expected_bytes => {
                Ok(AllocatedSpace { size_bytes, reads_as_zeros: false })
            }
            Some(actual_bytes) => Err(StorageError::Conflict {
                path: disk.volume.into(),
                expected_bytes,
                actual_bytes,
            }),
            None => {
                let parent = parent_in(disk.pool);
                if self.check_space(&disk, volume.size).await?.name != parent {
                    self.tools.create_parent(&parent).await?;
                }
                self.install_rules().await?;
                self.tools.create_volume(&disk.volume, volume.size).await?;
                Ok(AllocatedSpace { size_bytes: expected_bytes, reads_as_zeros: true })
            }
        }
    }
}

impl Storage for ZfsStorage {
    fn template(&self) -> DiskTemplate {
        DiskTemplate::Zfs
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            grow: Some(self),
            snapshot: Some(self),
            user_snapshots: Some(self),
            ..Capabilities::default()
        }
    }

    fn list_pools(&self) -> StorageFuture<'_, Vec<(String, PoolSpace)>> {
        Box::pin(async {
            if !self.tools.is_usable() {
                return Ok(Vec::new());
            }
            Ok(health::list_spaces(&self.tools.list_file_systems().await?))
        })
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
        Box::pin(async { Ok(self.require_writable(pool.name()).await?.space()) })
    }

    fn create<'a>(&'a self, new: &'a DiskCreate) -> StorageFuture<'a, AllocatedSpace> {
        Box::pin(self.create_volume(&new.disk))
    }

    fn remove<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a> {
        Box::pin(async { self.remove_versions(&ZfsDisk::new(disk)?).await })
    }

    fn find<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a, Option<DiskInfo>> {
        Box::pin(async {
            let Some(size_bytes) = self.query_size(disk).await? else { return Ok(None) };
            Ok(Some(DiskInfo { size_bytes, in_use: self.is_claimed(&ZfsDisk::new(disk)?).await? }))
        })
    }

    fn attach<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a, Device> {
        Box::pin(async {
            check_min_size(disk, self.query_size(disk).await?)?;
            // The pool may have come from another machine.
            self.install_rules().await?;
            self.tools.await_device(&ZfsDisk::new(disk)?.volume).await.map(Device::Path)
        })
    }

    fn allocates_on_demand(&self) -> bool {
        true
    }

    fn deallocate<'a>(&'a self, disk: &'a Volume, offset: MiB, size: MiB) -> StorageFuture<'a> {
        Box::pin(async move {
            discard(&*self.tools.runner, &self.attach(disk).await?, offset, size).await;
            Ok(())
        })
    }

    /// The device stays, like that of a logical volume.
    fn detach<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a> {
        Box::pin(async { self.check_unclaimed(&ZfsDisk::new(disk)?).await })
    }

    /// A removal whose volume is gone may still have left retired ones, so it is finished here.
    fn recover<'a>(&'a self, intent: DiskIntent<'a>) -> BoxFuture<'a, Recovery> {
        Box::pin(async move {
            let recovery = recover_by_finding(self, intent, false).await;
            if let (DiskIntent::Remove(call), Recovery::Done(_)) = (intent, &recovery)
                && self.remove(&call.disk).await.is_err()
            {
                return Recovery::NotStarted;
            }
            recovery
        })
    }
}

impl Grow for ZfsStorage {
    fn grow<'a>(&'a self, volume: &'a Volume) -> StorageFuture<'a, AllocatedSpace> {
        Box::pin(async {
            let disk = ZfsDisk::new(volume)?;
            let size_bytes = volume.size.bytes();
            match self.query_size(volume).await? {
                Some(old_bytes) if old_bytes < size_bytes => {
                    self.check_space(&disk, MiB::from_bytes_floor(size_bytes - old_bytes)).await?;
                    self.tools.resize(&disk.volume, size_bytes).await?;
                    Ok(AllocatedSpace { size_bytes, reads_as_zeros: true })
                }
                found => {
                    let size_bytes = check_min_size(volume, found)?;
                    Ok(AllocatedSpace { size_bytes, reads_as_zeros: false })
                }
            }
        })
    }
}
