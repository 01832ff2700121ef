//! The `rbd` template: disks that are images in a Ceph cluster.
//!
//! The `rbd` program finds the cluster and its keys in `/etc/ceph`. Gantry's own writes, such as
//! copying an image, use the kernel client even if the hypervisor connects through librbd.

mod fence;
mod health;
mod layering;
mod pool;
mod space;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::{Command, CommandError, CommandRunner, Device, RbdImage};
use gantry_model::config::disks::{RbdPool, StoragePool};
use gantry_model::config::{DiskLocation, DiskTemplate, Volume};
use gantry_model::ids::SnapshotUuid;
use gantry_model::rpc::calls::{DiskCreate, Recovery};
use gantry_model::units::MiB;
use gantry_model::verify::{HealthCheck, HealthReport};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use self::pool::CephPool;
use self::space::RecentSpace;
use crate::content::discard::discard;
use crate::contract::checkpoints::{CHECKPOINT_PREFIX, DiskCheckpoints};
use crate::contract::grow::Grow;
use crate::contract::user_snapshots::UserSnapshots;
use crate::contract::{
    AllocatedSpace, Capabilities, DiskInfo, DiskIntent, PoolSpace, Storage, check_min_size,
    recover_by_finding,
};
use crate::error::StorageError;

type StorageFuture<'a, T = ()> = BoxFuture<'a, Result<T, StorageError>>;

/// How long a rollback may take, and how often it reports progress. A rollback visits every object
/// of the image. The timeouts of Ceph's client end one that hangs.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);
const ROLLBACK_PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

/// How many times a command on a busy image is retried. udev briefly opens new devices, and Ceph
/// keeps the watch of a dead client for 30 seconds.
const BUSY_RETRIES: u32 = 40;
/// How many times an unmap is retried. It only has to wait for udev, and more retries would delay
/// the error for a mounted device.
const UNMAP_RETRIES: u32 = 10;
const BUSY_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The exit statuses of `rbd` are errno values.
const EXIT_NOT_PERMITTED: i32 = 1;
const EXIT_NOT_FOUND: i32 = 2;
const EXIT_ACCESS_DENIED: i32 = 13;
const EXIT_BUSY: i32 = 16;
const EXIT_INVALID: i32 = 22;
const EXIT_HAS_SNAPSHOTS: i32 = 39;
const EXIT_TIMED_OUT: i32 = 110;

/// The images of the Ceph cluster that this machine is a client of.
pub struct RbdStorage {
    runner: Arc<dyn CommandRunner>,
    recent_space: RecentSpace,
}

/// Runs `rbd` commands on one image.
struct Image<'a> {
    pool: CephPool<'a>,
    name: &'a str,
}

#[derive(Deserialize)]
struct ImageInfo {
    size: u64,
}

#[derive(Deserialize)]
struct SnapshotInfo {
    name: String,
}

#[derive(Deserialize)]
struct Extent {
    offset: u64,
    length: u64,
}

#[derive(Deserialize)]
struct Mapping {
    pool: String,
    #[serde(default)]
    namespace: String,
    name: String,
    snap: String,
    device: PathBuf,
}

fn exit_code(error: &CommandError) -> Option<i32> {
    if let CommandError::Failed { status, .. } = error { status.code() } else { None }
}

fn stderr_contains(error: &CommandError, text: &str) -> bool {
    matches!(error, CommandError::Failed { stderr_tail, .. } if stderr_tail.contains(text))
}

/// Whether a mapping has failed because `ceph.conf` names only addresses of messenger 1, or because
/// the kernel is older than 5.11.
fn lacks_messenger_2(error: &CommandError) -> bool {
    stderr_contains(error, "ms_mode") || exit_code(error) == Some(EXIT_INVALID)
}

/// Returns the size in bytes of an image that backs a disk of another template.
pub(crate) async fn query_image_size(
    runner: &dyn CommandRunner,
    image: &RbdImage,
) -> Result<u64, StorageError> {
    let info: ImageInfo = Image::external(runner, image).query("info", "look for").await?;
    Ok(info.size)
}

/// Whether an image that backs a disk of another template has no data from `offset` bytes on.
pub(crate) async fn is_unallocated(
    runner: &dyn CommandRunner,
    image: &RbdImage,
    offset: u64,
) -> Result<bool, StorageError> {
    let image = Image::external(runner, image);
    let extents: Vec<Extent> = image.query("diff", "list the extents of").await?;
    Ok(extents.iter().all(|extent| extent.offset.saturating_add(extent.length) <= offset))
}

/// Maps an image that a hypervisor has opened through librbd. With a writable mapping, each read
/// would take the image's exclusive lock from the guest.
pub(crate) async fn map_read_only(
    runner: &dyn CommandRunner,
    image: &RbdImage,
) -> Result<Device, StorageError> {
    Image::external(runner, image).map(None, &["--read-only"]).await.map(Device::Path)
}

/// Undoes [`map_read_only`].
pub(crate) async fn unmap(
    runner: &dyn CommandRunner,
    image: &RbdImage,
) -> Result<(), StorageError> {
    Image::external(runner, image).unmap().await
}

impl<'a> Image<'a> {
    fn external(runner: &'a dyn CommandRunner, image: &'a RbdImage) -> Self {
        let RbdImage { pool, namespace, name, user, conf } = image;
        Self { pool: CephPool { runner, name: pool, namespace, user, conf }, name }
    }

    async fn query<T: DeserializeOwned>(
        &self,
        subcommand: &str,
        attempt: &'static str,
    ) -> Result<T, StorageError> {
        self.run_json(self.image_command(&[subcommand])).await.map_err(self.tool_error(attempt))
    }

    /// Passes each value as `--key=value`, so that it cannot be mistaken for an option.
    fn image_command(&self, args: &[&str]) -> Command {
        let pool = &self.pool;
        let values = [("pool", pool.name), ("namespace", pool.namespace), ("image", self.name)];
        let present = values.into_iter().filter(|(_, value)| !value.is_empty());
        pool.rbd(args).args(present.map(|(key, value)| format!("--{key}={value}")))
    }

    fn tool_error(&self, attempt: &'static str) -> impl Fn(CommandError) -> StorageError + '_ {
        move |source| {
            let name = format!("image {}/{}", self.pool.name, self.name);
            pool::tool_error("rbd", attempt, name, source)
        }
    }

    /// Like [`Self::tool_error`], for a command that writes, which a full pool would hold back.
    async fn write_error(&self, attempt: &'static str, error: CommandError) -> StorageError {
        if pool::has_timed_out_on_osds(&error) && self.pool.is_full().await {
            return StorageError::CephPoolFull { pool: self.pool.name.to_owned() };
        }
        self.tool_error(attempt)(error)
    }

    async fn run_json<T: DeserializeOwned>(&self, command: Command) -> Result<T, CommandError> {
        self.pool.run_json(command).await
    }

    async fn run(&self, attempt: &'static str, command: Command) -> Result<(), StorageError> {
        self.run_with_retries(BUSY_RETRIES, attempt, command).await
    }

    async fn run_with_retries(
        &self,
        n_retries: u32,
        attempt: &'static str,
        command: Command,
    ) -> Result<(), StorageError> {
        let mut outcome = self.pool.runner.run(command.clone()).await;
        for _ in 0..n_retries {
            if outcome.as_ref().err().and_then(exit_code) != Some(EXIT_BUSY) {
                break;
            }
            tokio::time::sleep(BUSY_RETRY_DELAY).await;
            outcome = self.pool.runner.run(command.clone()).await;
        }
        match outcome {
            Ok(_) => Ok(()),
            Err(error) => Err(self.write_error(attempt, error).await),
        }
    }

    async fn query_size(&self) -> Result<Option<u64>, StorageError> {
        let error = match self.run_json::<ImageInfo>(self.image_command(&["info"])).await {
            Ok(info) => return Ok(Some(info.size)),
            Err(error) => error,
        };
        // A missing pool or configuration has the same status, and says nothing about the image.
        let is_image_error = stderr_contains(&error, "error opening image");
        match exit_code(&error) {
            Some(EXIT_NOT_FOUND) if is_image_error => Ok(None),
            _ => Err(self.tool_error("look for")(error)),
        }
    }

    /// Lists the mappings of the image (whose `snap` is `-`) and of its snapshots.
    async fn list_mappings(&self) -> Result<Vec<Mapping>, StorageError> {
        let mappings = self.run_json::<Vec<Mapping>>(self.pool.rbd(&["device", "list"])).await;
        let mut mappings = mappings.map_err(self.tool_error("find the device of"))?;
        mappings.retain(|mapping| {
            (&*mapping.pool, &*mapping.namespace, &*mapping.name)
                == (self.pool.name, self.pool.namespace, self.name)
        });
        Ok(mappings)
    }

    /// Reuses an existing mapping, because mapping an image again would create a second device.
    async fn map(&self, snapshot: Option<&str>, flags: &[&str]) -> Result<PathBuf, StorageError> {
        let is_match = |mapping: &Mapping| mapping.snap == snapshot.unwrap_or("-");
        if let Some(found) = self.list_mappings().await?.into_iter().find(is_match) {
            return Ok(found.device);
        }
        let run_map = |options: &str| {
            // `noshare` gives the mapping its own client, so blocklisting it spares other images.
            let map = self
                .image_command(&["device", "map", &format!("--options=noshare{options}")])
                .args(flags)
                .args(snapshot.map(|name| format!("--snap={name}")));
            self.pool.runner.run(map)
        };
        // The kernel uses messenger 1 unless it is told otherwise, and a cluster may have turned
        // that off. An operator's choice wins, because it may demand encryption.
        let mapped = if self.pool.read_settings().await?.chooses_messenger() {
            run_map("").await
        } else {
            match run_map(",ms_mode=prefer-crc").await {
                Err(error) if lacks_messenger_2(&error) => run_map("").await,
                mapped => mapped,
            }
        };
        match mapped {
            Ok(output) => Ok(output.text().trim().into()),
            Err(error) => Err(self.write_error("map", error).await),
        }
    }

    fn snapshot_command(&self, subcommand: &str, id: impl std::fmt::Display) -> Command {
        self.image_command(&["snap", subcommand]).arg(format!("--snap={id}"))
    }

    async fn has_snapshot(&self, id: SnapshotUuid) -> Result<bool, StorageError> {
        let snapshots =
            match self.run_json::<Vec<SnapshotInfo>>(self.image_command(&["snap", "ls"])).await {
                Err(_) if self.query_size().await?.is_none() => Vec::new(),
                snapshots => snapshots.map_err(self.tool_error("list the snapshots of"))?,
            };
        Ok(snapshots.iter().any(|snapshot| snapshot.name == id.to_string()))
    }

    async fn unmap(&self) -> Result<(), StorageError> {
        self.unmap_if(|snapshot| snapshot == "-").await
    }

    async fn unmap_if(&self, is_selected: impl Fn(&str) -> bool) -> Result<(), StorageError> {
        for mapping in
            self.list_mappings().await?.into_iter().filter(|mapping| is_selected(&mapping.snap))
        {
            let unmap = self.pool.rbd(&["device", "unmap"]).arg(mapping.device);
            self.run_with_retries(UNMAP_RETRIES, "unmap", unmap).await?;
        }
        Ok(())
    }
}

impl RbdStorage {
    /// Creates a backend that runs Ceph commands with `runner`.
    #[must_use]
    pub fn new(runner: Arc<dyn CommandRunner>) -> Self {
        Self { runner, recent_space: RecentSpace::default() }
    }

    fn image<'a>(&'a self, disk: &'a Volume) -> Result<Image<'a>, StorageError> {
        let DiskLocation::Rbd { pool, namespace, name, user, .. } = &disk.location else {
            return Err(StorageError::wrong_template(DiskTemplate::Rbd, disk));
        };
        if disk.size.0 == 0 {
            return Err(StorageError::BadSize { size: disk.size });
        }
        let pool = CephPool { runner: &*self.runner, name: pool, namespace, user, conf: "" };
        Ok(Image { pool, name })
    }

    fn pool<'a>(&'a self, pool: &'a StoragePool) -> Result<CephPool<'a>, StorageError> {
        let StoragePool::Rbd(RbdPool { name, namespace, user }) = pool else {
            return Err(StorageError::wrong_pool(DiskTemplate::Rbd, pool));
        };
        Ok(CephPool { runner: &*self.runner, name, namespace, user, conf: "" })
    }
}

fn size_option(disk: &Volume) -> String {
    format!("--size={}", disk.size.0)
}

impl Storage for RbdStorage {
    fn template(&self) -> DiskTemplate {
        DiskTemplate::Rbd
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            grow: Some(self),
            user_snapshots: Some(self),
            checkpoints: Some(self),
            fence: Some(self),
            ..Capabilities::default()
        }
    }

    fn list_pools(&self) -> BoxFuture<'_, Result<Vec<(String, PoolSpace)>, StorageError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn check_health<'a>(
        &'a self,
        _check: &'a HealthCheck,
        pool: &'a StoragePool,
        report: &'a mut HealthReport,
    ) -> StorageFuture<'a> {
        Box::pin(async { health::check(&self.pool(pool)?, pool, &mut report.problems).await })
    }

    fn pool_space<'a>(&'a self, pool: &'a StoragePool) -> StorageFuture<'a, PoolSpace> {
        Box::pin(async {
            if let Some(space) = self.recent_space.get(pool) {
                return Ok(space);
            }
            let space = self.pool(pool)?.measure().await?.unwrap_or(PoolSpace::UNLIMITED);
            self.recent_space.set(pool, space);
            Ok(space)
        })
    }

    fn create<'a>(
        &'a self,
        new: &'a DiskCreate,
    ) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        Box::pin(async {
            let disk = &new.disk;
            let image = self.image(&new.disk)?;
            let found = image.query_size().await?;
            if found.is_none() {
                image.run("create", image.image_command(&["create", &size_option(disk)])).await?;
            }
            let size_bytes = check_min_size(disk, found.or(Some(disk.size.bytes())))?;
            Ok(AllocatedSpace { size_bytes, reads_as_zeros: true })
        })
    }

    fn remove<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async {
            let image = self.image(disk)?;
            image.unmap_if(|_| true).await?;
            let remove = || image.run("remove", image.image_command(&["rm", "--no-progress"]));
            match remove().await {
                Err(StorageError::Tool { source, .. })
                    if exit_code(&source) == Some(EXIT_HAS_SNAPSHOTS) =>
                {
                    let purge = image.image_command(&["snap", "purge", "--no-progress"]);
                    image.run("remove the snapshots of", purge).await?;
                    match remove().await {
                        Err(StorageError::Tool { source, .. })
                            if exit_code(&source) == Some(EXIT_HAS_SNAPSHOTS) =>
                        {
                            image.remove_parent().await
                        }
                        removed => removed,
                    }
                }
                Err(StorageError::Tool { source, .. })
                    if exit_code(&source) == Some(EXIT_NOT_FOUND)
                        && image.query_size().await?.is_none() =>
                {
                    Ok(())
                }
                removed => removed,
            }
        })
    }

    fn find<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Option<DiskInfo>, StorageError>> {
        Box::pin(async {
            let size = self.image(disk)?.query_size().await?;
            // The kernel does not report usage, but it refuses to unmap an open device.
            Ok(size.map(|size_bytes| DiskInfo { size_bytes, in_use: false }))
        })
    }

    fn attach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Device, StorageError>> {
        Box::pin(async {
            let image = self.image(disk)?;
            check_min_size(disk, image.query_size().await?)?;
            image.map(None, &[]).await.map(Device::Path)
        })
    }

    fn attach_for_guest<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Device, StorageError>> {
        let DiskLocation::Rbd { pool, namespace, name, user, userspace: true } =
            disk.location.clone()
        else {
            return self.attach(disk);
        };
        Box::pin(async {
            check_min_size(disk, self.image(disk)?.query_size().await?)?;
            Ok(Device::Rbd(RbdImage { pool, namespace, name, user, conf: String::new() }))
        })
    }

    fn attach_reader<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a, Device> {
        Box::pin(async {
            match self.attach_for_guest(disk).await? {
                Device::Rbd(image) => map_read_only(&*self.runner, &image).await,
                device => Ok(device),
            }
        })
    }

    fn detach_reader<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a> {
        match disk.location {
            DiskLocation::Rbd { userspace: true, .. } => self.detach(disk),
            _ => Box::pin(async { Ok(()) }),
        }
    }

    fn allocates_on_demand(&self) -> bool {
        true
    }

    fn deallocate<'a>(
        &'a self,
        disk: &'a Volume,
        offset: MiB,
        size: MiB,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async move {
            discard(&*self.runner, &self.attach(disk).await?, offset, size).await;
            self.detach(disk).await
        })
    }

    fn detach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async { self.image(disk)?.unmap().await })
    }

    fn recover<'a>(&'a self, intent: DiskIntent<'a>) -> BoxFuture<'a, Recovery> {
        Box::pin(recover_by_finding(self, intent, true))
    }
}

impl Grow for RbdStorage {
    fn grow<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        Box::pin(async {
            let image = self.image(disk)?;
            let found = image.query_size().await?;
            if found.is_some_and(|bytes| bytes < disk.size.bytes()) {
                let resize = image.image_command(&["resize", "--no-progress", &size_option(disk)]);
                image.run("grow", resize).await?;
            }
            let size_bytes = check_min_size(disk, found.map(|bytes| bytes.max(disk.size.bytes())))?;
            Ok(AllocatedSpace { size_bytes, reads_as_zeros: true })
        })
    }
}

impl UserSnapshots for RbdStorage {
    fn prepare<'a>(
        &'a self,
        _disk: &'a Volume,
        _id: SnapshotUuid,
    ) -> StorageFuture<'a, Option<PathBuf>> {
        Box::pin(async { Ok(None) })
    }

    fn take<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move {
            let image = self.image(disk)?;
            image.run("take a snapshot of", image.snapshot_command("create", id)).await
        })
    }

    fn check<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move {
            let image = self.image(disk)?;
            if !image.has_snapshot(id).await? {
                let location = format!("snapshot {}/{}@{id}", image.pool.name, image.name);
                return Err(StorageError::SnapshotMissing { index: disk.index, location });
            }
            // Unmap, or the kernel would keep stale blocks cached. This fails for an open device.
            image.unmap().await
        })
    }

    fn revert<'a>(&'a self, new: &'a DiskCreate, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move {
            let image = self.image(&new.disk)?;
            image.unmap().await?;
            let command = image.snapshot_command("rollback", id).arg("--no-progress");
            let mut rollback =
                std::pin::pin!(image.run("revert", command.timeout(ROLLBACK_TIMEOUT)));
            loop {
                match tokio::time::timeout(ROLLBACK_PROGRESS_INTERVAL, &mut rollback).await {
                    Ok(result) => break result?,
                    Err(_) => gantry_host::stall::report_progress(),
                }
            }
            // The rollback has reset the image to the size of the snapshot.
            self.grow(&new.disk).await.map(drop)
        })
    }

    fn discard<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move {
            let image = self.image(disk)?;
            if !image.has_snapshot(id).await? {
                return Ok(());
            }
            let remove = image.snapshot_command("rm", id).arg("--no-progress");
            image.run("remove a snapshot of", remove).await
        })
    }

    fn open_snapshot<'a>(
        &'a self,
        disk: &'a Volume,
        id: SnapshotUuid,
    ) -> StorageFuture<'a, PathBuf> {
        Box::pin(async move { self.image(disk)?.map(Some(&id.to_string()), &[]).await })
    }

    fn close_snapshot<'a>(&'a self, disk: &'a Volume, id: SnapshotUuid) -> StorageFuture<'a> {
        Box::pin(async move {
            let name = id.to_string();
            self.image(disk)?.unmap_if(|snapshot| snapshot == name).await
        })
    }

    fn share<'a>(
        &'a self,
        from: &'a Volume,
        snapshot: Option<SnapshotUuid>,
        new: &'a DiskCreate,
    ) -> StorageFuture<'a, bool> {
        Box::pin(async move {
            // Ceph only clones snapshots.
            let Some(id) = snapshot else { return Ok(false) };
            let parent = self.image(from)?;
            let child = self.image(&new.disk)?;
            if !parent.can_be_parent_of(&child).await? {
                return Ok(false);
            }
            self.remove(&new.disk).await?;
            parent.clone_snapshot(id, &child).await?;
            self.grow(&new.disk).await.map(|_| true)
        })
    }
}

fn checkpoint_snapshot_name(checkpoint: &str) -> String {
    format!("{CHECKPOINT_PREFIX}{checkpoint}")
}

impl DiskCheckpoints for RbdStorage {
    fn list_checkpoints<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a, Vec<String>> {
        Box::pin(async {
            let image = self.image(disk)?;
            let snapshots =
                image.run_json::<Vec<SnapshotInfo>>(image.image_command(&["snap", "ls"])).await;
            let snapshots = snapshots.map_err(image.tool_error("list the snapshots of"))?;
            Ok(snapshots
                .iter()
                .filter_map(|snapshot| Some(snapshot.name.strip_prefix(CHECKPOINT_PREFIX)?.into()))
                .collect())
        })
    }

    fn create_checkpoint<'a>(&'a self, disk: &'a Volume, name: &'a str) -> StorageFuture<'a> {
        Box::pin(async {
            let image = self.image(disk)?;
            image
                .run(
                    "take a snapshot of",
                    image.snapshot_command("create", checkpoint_snapshot_name(name)),
                )
                .await
        })
    }

    fn open_checkpoint<'a>(
        &'a self,
        disk: &'a Volume,
        name: &'a str,
    ) -> StorageFuture<'a, PathBuf> {
        Box::pin(async { self.image(disk)?.map(Some(&checkpoint_snapshot_name(name)), &[]).await })
    }

    fn close_checkpoint<'a>(&'a self, disk: &'a Volume, name: &'a str) -> StorageFuture<'a> {
        Box::pin(async {
            self.image(disk)?.unmap_if(|snapshot| snapshot == checkpoint_snapshot_name(name)).await
        })
    }

    /// `--whole-object` would be faster, but reports 4 MiB for each small write.
    fn changed_ranges<'a>(
        &'a self,
        disk: &'a Volume,
        names: [&'a str; 2],
    ) -> StorageFuture<'a, Vec<std::ops::Range<u64>>> {
        Box::pin(async move {
            let image = self.image(disk)?;
            let [old, new] = names.map(checkpoint_snapshot_name);
            let diff = image.image_command(&["diff", &format!("--from-snap={old}")]);
            let extents = image.run_json::<Vec<Extent>>(diff.arg(format!("--snap={new}"))).await;
            let mut extents = extents.map_err(image.tool_error("compare two snapshots of"))?;
            extents.sort_by_key(|extent| extent.offset);
            Ok(extents
                .iter()
                .map(|extent| extent.offset..extent.offset.saturating_add(extent.length))
                .collect())
        })
    }

    fn remove_checkpoint<'a>(&'a self, disk: &'a Volume, name: &'a str) -> StorageFuture<'a> {
        Box::pin(async {
            self.close_checkpoint(disk, name).await?;
            let image = self.image(disk)?;
            let remove =
                image.snapshot_command("rm", checkpoint_snapshot_name(name)).arg("--no-progress");
            image.run("remove a snapshot of", remove).await
        })
    }
}
