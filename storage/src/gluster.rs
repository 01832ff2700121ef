//! The `gluster` template: disks that are files in a Gluster volume.
//!
//! A volume is mounted through FUSE, because QEMU 11 no longer has a Gluster driver. It is mounted
//! when it is first checked or needed, and stays mounted because guests outlive the daemon.
//! Below the mount point, a disk is handled like a `sharedfile` disk.

mod health;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::{Blocking, Command, CommandRunner, Device, run_blocking};
use gantry_model::config::disks::{GLUSTER_DIRECTORY, GlusterVolume, StoragePool};
use gantry_model::config::{DiskLocation, DiskTemplate, Volume};
use gantry_model::rpc::calls::{DiskCreate, Recovery};
use gantry_model::units::MiB;
use gantry_model::verify::{HealthCheck, HealthReport};
use tokio::sync::Mutex;

use crate::contract::fence::Fence;
use crate::contract::grow::Grow;
use crate::contract::{
    AllocatedSpace, Capabilities, DiskInfo, DiskIntent, PoolSpace, Storage, recover_by_finding,
};
use crate::error::StorageError;
use crate::file::FileStorage;
use crate::file::allowed_paths::AllowedPaths;

const GLUSTERFS: &str = "/usr/sbin/glusterfs";

/// How long mounting may take. Gluster times out on a server after 42 seconds.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(120);

/// The Gluster volumes that this machine can mount.
pub struct GlusterStorage {
    runner: Arc<dyn CommandRunner>,
    blocking: Arc<dyn Blocking>,
    allowed: AllowedPaths,
    /// Prevents concurrent operations from mounting a volume twice.
    mount_lock: Mutex<()>,
}

/// Finds the volume (`host:volume`) at `mount_point` in the text of `/proc/self/mounts`.
fn find_mounted_volume<'a>(mounts: &'a str, mount_point: &Path) -> Option<&'a str> {
    mounts.lines().rev().find_map(|line| match line.split(' ').collect::<Vec<_>>()[..] {
        [source, target, "fuse.glusterfs", ..]
            if Path::new(&target.replace("\\040", " ")) == mount_point =>
        {
            Some(source)
        }
        _ => None,
    })
}

impl GlusterStorage {
    /// Mounts volumes below the default directory, or below one that `allowed` lists.
    #[must_use]
    pub fn new(
        runner: Arc<dyn CommandRunner>,
        blocking: Arc<dyn Blocking>,
        allowed: AllowedPaths,
    ) -> Self {
        Self { runner, blocking, allowed, mount_lock: Mutex::default() }
    }

    /// Returns the volume at a mount point, and creates the mount point if it is missing. Does not
    /// access the mount itself, which would block while the volume's bricks are down.
    async fn prepare_mount_point(
        &self,
        mount_point: &Path,
    ) -> Result<Option<String>, StorageError> {
        let path = mount_point.to_owned();
        let allowed = self.allowed.clone();
        let attempt = "mount a volume at";
        let runner = Arc::clone(&self.runner);
        let inspect = move || {
            if path.parent() != Some(Path::new(GLUSTER_DIRECTORY)) {
                allowed.check(&path)?;
            }
            let find = |parent: &Path, name| {
                std::fs::create_dir_all(parent)?;
                let mounts = runner.read_kernel_file(Path::new("/proc/self/mounts"))?;
                match find_mounted_volume(&mounts, &parent.canonicalize()?.join(name)) {
                    Some(source) => Ok(Some(source.to_owned())),
                    None => std::fs::create_dir_all(&path).map(|()| None),
                }
            };
            let found =
                path.parent().zip(path.file_name()).map(|(parent, name)| find(parent, name));
            let found = found.unwrap_or_else(|| Err(std::io::ErrorKind::InvalidInput.into()));
            found.map_err(|source| StorageError::Io { attempt, path, source })
        };
        let found = run_blocking(&*self.blocking, inspect).await;
        found.map_err(|source| StorageError::NoThread { attempt, source })?
    }

    /// Mounts a volume unless it is mounted, and returns a file backend for it.
    async fn mount_volume(&self, volume: &GlusterVolume) -> Result<FileStorage, StorageError> {
        let GlusterVolume { name, hosts, port, mount_point } = volume;
        let mount_point = Path::new(mount_point);
        let files = FileStorage::shared(mount_point, Arc::clone(&self.blocking))?;
        let _guard = self.mount_lock.lock().await;
        if self.prepare_mount_point(mount_point).await?.is_none() {
            let mount = Command::new(GLUSTERFS)
                .args(hosts.iter().map(|host| format!("--volfile-server={host}")))
                .args([format!("--volfile-server-port={port}"), format!("--volfile-id={name}")])
                .arg(mount_point)
                .timeout(MOUNT_TIMEOUT);
            self.runner.run(mount).await.map_err(|source| StorageError::Tool {
                program: "glusterfs".to_owned(),
                attempt: "mount",
                name: format!("volume {name} of {}", hosts.join(" or ")),
                hint: "; check the package glusterfs-client here, and `gluster volume status` \
                 there",
                source: source.into(),
            })?;
        }
        // `glusterfs` may report success without mounting. Files would then go to the local disk.
        let found = self.prepare_mount_point(mount_point).await?;
        let expected: Vec<_> = hosts.iter().map(|host| format!("{host}:{name}")).collect();
        if !found.as_deref().is_some_and(|source| expected.contains(&source.replace(":/", ":"))) {
            let found = found.unwrap_or("nothing".into());
            let mount_point = mount_point.display();
            let expected = expected.join(" or ");
            let reason = format!(
                "{found} is mounted at {mount_point} instead of {expected}; see /var/log/glusterfs"
            );
            return Err(StorageError::NotSetUp { reason });
        }
        Ok(files)
    }

    /// Mounts a disk's volume. Returns a file backend for it, and the disk as a `sharedfile` disk.
    async fn mount(&self, disk: &Volume) -> Result<(FileStorage, Volume), StorageError> {
        let Some(volume) = GlusterVolume::containing(&disk.location) else {
            return Err(StorageError::wrong_template(DiskTemplate::Gluster, disk));
        };
        let files = self.mount_volume(&volume).await?;
        let location = DiskLocation::SharedFile { path: disk.location.pool().to_owned() };
        Ok((files, Volume { location, ..disk.clone() }))
    }

    /// Runs `inspect` on the mount point of a volume, which it mounts first.
    async fn inspect_mounted<T: Send + 'static>(
        &self,
        volume: &GlusterVolume,
        attempt: &'static str,
        inspect: fn(&Path) -> std::io::Result<T>,
    ) -> Result<T, StorageError> {
        self.mount_volume(volume).await?;
        let path = std::path::PathBuf::from(&volume.mount_point);
        let work =
            move || inspect(&path).map_err(|source| StorageError::Io { attempt, path, source });
        let result = run_blocking(&*self.blocking, work).await;
        result.map_err(|source| StorageError::NoThread { attempt, source })?.map_err(add_advice)
    }
}

fn volume_of(pool: &StoragePool) -> Result<&GlusterVolume, StorageError> {
    match pool {
        StoragePool::Gluster(volume) => Ok(volume),
        other => Err(StorageError::wrong_pool(DiskTemplate::Gluster, other)),
    }
}

/// Gluster answers with the space of the fullest replica, or with the volume's quota.
fn measure_space(mount_point: &Path) -> std::io::Result<PoolSpace> {
    let stat = nix::sys::statvfs::statvfs(mount_point)?;
    let size = |n_blocks: u64| MiB::from_bytes_floor(n_blocks.saturating_mul(stat.fragment_size()));
    Ok(PoolSpace::new(size(stat.blocks()), size(stat.blocks_available())))
}

/// Adds advice to the error that occurs when no brick responds.
fn add_advice(error: StorageError) -> StorageError {
    match error {
        StorageError::Io { path, source, .. }
            if source.kind() == std::io::ErrorKind::NotConnected =>
        {
            let reason = format!(
                "the Gluster volume of {} is not connected; `gluster volume status` shows which \
                 bricks are down, and `gluster volume start NAME force` restarts them",
                path.display()
            );
            StorageError::NotSetUp { reason }
        }
        other => other,
    }
}

impl Storage for GlusterStorage {
    fn template(&self) -> DiskTemplate {
        DiskTemplate::Gluster
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities { grow: Some(self), fence: Some(self), ..Capabilities::default() }
    }

    fn list_pools(&self) -> BoxFuture<'_, Result<Vec<(String, PoolSpace)>, StorageError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn check_health<'a>(
        &'a self,
        _check: &'a HealthCheck,
        pool: &'a StoragePool,
        report: &'a mut HealthReport,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async move {
            let volume = volume_of(pool)?;
            let graph = self.inspect_mounted(volume, "inspect", health::ClientGraph::read).await?;
            report.problems.extend(graph.find_problems(&volume.name));
            report
                .problems
                .extend(health::check_healing(&*self.runner, &volume.name, &graph).await);
            let fix = "remove disks, or add bricks with `gluster volume add-brick`".to_owned();
            report.problems.extend(self.pool_space(pool).await?.check_usage(pool, fix));
            self.inspect_mounted(volume, "write to", gantry_host::check_writable).await
        })
    }

    fn pool_space<'a>(
        &'a self,
        pool: &'a StoragePool,
    ) -> BoxFuture<'a, Result<PoolSpace, StorageError>> {
        Box::pin(async { self.inspect_mounted(volume_of(pool)?, "measure", measure_space).await })
    }

    fn create<'a>(
        &'a self,
        new: &'a DiskCreate,
    ) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        Box::pin(async {
            let (files, disk) = self.mount(&new.disk).await?;
            files.create(&DiskCreate { disk, owner: new.owner.clone() }).await.map_err(add_advice)
        })
    }

    fn remove<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async {
            let (files, disk) = self.mount(disk).await?;
            files.remove(&disk).await.map_err(add_advice)
        })
    }

    fn find<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Option<DiskInfo>, StorageError>> {
        Box::pin(async {
            let (files, disk) = self.mount(disk).await?;
            files.find(&disk).await.map_err(add_advice)
        })
    }

    fn attach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Device, StorageError>> {
        Box::pin(async {
            let (files, disk) = self.mount(disk).await?;
            files.attach(&disk).await.map_err(add_advice)
        })
    }

    fn allocates_on_demand(&self) -> bool {
        true
    }

    fn detach<'a>(&'a self, _disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async { Ok(()) })
    }

    fn recover<'a>(&'a self, intent: DiskIntent<'a>) -> BoxFuture<'a, Recovery> {
        Box::pin(recover_by_finding(self, intent, true))
    }
}

impl Grow for GlusterStorage {
    fn grow<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        Box::pin(async {
            let (files, disk) = self.mount(disk).await?;
            files.grow(&disk).await.map_err(add_advice)
        })
    }
}

/// The bricks keep the locks of a dead client until its connections time out.
impl Fence for GlusterStorage {
    fn fence<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Vec<String>, StorageError>> {
        Box::pin(async {
            let (files, disk) = self.mount(disk).await?;
            files.fence(&disk).await.map_err(add_advice)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_gluster_volume_at_the_exact_path_counts_as_mounted() {
        let mounts = "tmp /run/g/gv1 tmpfs rw 0 0\nh:gv0 /run/g/my\\040gv fuse.glusterfs rw 0 0\n";
        assert_eq!(find_mounted_volume(mounts, Path::new("/run/g/my gv")), Some("h:gv0"));
        assert_eq!(find_mounted_volume(mounts, Path::new("/run/g/gv1")), None);
    }
}
