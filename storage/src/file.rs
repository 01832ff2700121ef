//! The `file` and `sharedfile` templates: disks that are raw image files in a local or shared
//! directory.
//!
//! A disk is created under a temporary name with all its space reserved, flushed, and then renamed.
//! So a file with the final name is always complete. Nothing outside the directory is touched, not
//! even through symbolic links.

pub(crate) mod allowed_paths;
mod directory;
mod fence;
pub(crate) mod shared_marker;
mod snapshots;
mod take_file;

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::fs::durable;
use gantry_host::fs::file_locks;
use gantry_host::{Blocking, Device, DiskSpace, run_blocking};
use gantry_model::config::disks::StoragePool;
use gantry_model::config::{DiskTemplate, Volume};
use gantry_model::errors::Fault;
use gantry_model::rpc::calls::{CallOutcome, DiskCreate, DiskRename, Recovery};
use gantry_model::units::MiB;
use gantry_model::verify::{HealthCheck, HealthReport};

use self::directory::Directory;
use crate::contract::grow::Grow;
use crate::contract::rename::Rename;
use crate::contract::{AllocatedSpace, Capabilities, DiskInfo, DiskIntent, PoolSpace, Storage};
use crate::device_lock::DeviceLock;
use crate::error::StorageError;
use crate::file::allowed_paths::AllowedPaths;
use crate::file::shared_marker::SharedMarker;

const MIB_BYTES: u64 = 1024 * 1024;

/// Linux's limits for a path and for each of its components.
const PATH_BYTES_MAX: usize = 4095;
const NAME_BYTES_MAX: usize = 255;

/// Image files in one directory.
pub struct FileStorage {
    directory: Directory,
    blocking: Arc<dyn Blocking>,
    marker: Option<SharedMarker>,
    /// The directory of the node's other file backend.
    foreign_directory: Option<PathBuf>,
}

impl FileStorage {
    /// Stores disks in `directory`, which is created with the first disk.
    ///
    /// # Errors
    /// [`StorageError::PathNotAllowed`] if the path is not absolute or contains `.` or `..`.
    pub fn new(
        directory: impl Into<PathBuf>,
        blocking: Arc<dyn Blocking>,
    ) -> Result<Self, StorageError> {
        let path = directory.into();
        if !is_normalized(&path) {
            return Err(StorageError::PathNotAllowed {
                path: path.display().to_string(),
                accepted: "an absolute path without . and ..".to_owned(),
            });
        }
        let directory = Directory { path, template: DiskTemplate::File, allowed: None };
        Ok(Self { directory, blocking, marker: None, foreign_directory: None })
    }

    /// Stores disks in a directory that every node mounts at this path. The backend does not
    /// arbitrate access to a disk: the guests' run epochs decide which node may use it.
    ///
    /// # Errors
    /// [`StorageError::PathNotAllowed`] if the path is not absolute or contains `.` or `..`.
    pub fn shared(
        directory: impl Into<PathBuf>,
        blocking: Arc<dyn Blocking>,
    ) -> Result<Self, StorageError> {
        let mut storage = Self::new(directory, blocking)?;
        storage.directory.template = DiskTemplate::SharedFile;
        Ok(storage)
    }

    /// Creates new disks only where `list` allows, and also uses the other directories in `list`.
    /// Existing disks in the backend's own directory can always be used and removed.
    #[must_use]
    pub fn with_allowed_paths(mut self, list: AllowedPaths) -> Self {
        self.directory.allowed = Some(list);
        self
    }

    /// Creates new disks only in directories that have this cluster's marker file.
    #[must_use]
    pub fn with_marker(self, mark: SharedMarker) -> Self {
        Self { marker: Some(mark), ..self }
    }

    /// Does not look at `directory` when it lists pools, even if the allowed paths include it. It
    /// belongs to another backend, and this one must keep answering while that directory hangs.
    #[must_use]
    pub fn with_foreign_directory(self, directory: impl Into<PathBuf>) -> Self {
        Self { foreign_directory: Some(directory.into()), ..self }
    }

    /// The default directory for disks.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory.path
    }

    /// Runs `work` on a disk's file. Operations on the same file are serialized.
    async fn with_file<T: Send + 'static>(
        &self,
        attempt: &'static str,
        disk: &Volume,
        work: impl FnOnce(&DiskFile) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let directory = self.directory.clone();
        let disk = disk.clone();
        run_blocking(&*self.blocking, move || {
            let file = directory.disk_file(&disk)?;
            let _guard = DeviceLock::acquire(&file.path);
            work(&file)
        })
        .await
        .map_err(|source| StorageError::NoThread { attempt, source })?
    }

    /// The file that a rename starts from. Validating its path blocks on the file system.
    async fn find_rename_source(&self, rename: &DiskRename) -> Result<DiskFile, StorageError> {
        let directory = self.directory.clone();
        let source = Volume { location: rename.from.clone(), ..rename.disk.clone() };
        let found = run_blocking(&*self.blocking, move || directory.disk_file(&source)).await;
        found.map_err(|source| StorageError::NoThread { attempt: "rename a disk", source })?
    }

    async fn recover_intent(&self, intent: DiskIntent<'_>) -> Result<Recovery, StorageError> {
        let to_recovery = |is_done| if is_done { done() } else { Recovery::NotStarted };
        match intent {
            DiskIntent::Create(create) => {
                let created = self.with_file("recover", &create.disk, |file| file.recover_create());
                Ok(created
                    .await?
                    .map_or(Recovery::NotStarted, |created| Recovery::Done(created.into_outcome())))
            }
            DiskIntent::Rename(rename) => {
                let source = self.find_rename_source(rename).await?;
                let is_renamed = move |file: &DiskFile| file.is_renamed(&source);
                self.with_file("recover", &rename.disk, is_renamed).await.map(to_recovery)
            }
            DiskIntent::Remove(remove) => {
                let marker = self.marker.clone();
                let is_removed = |file: &DiskFile| {
                    Ok(marker.is_none_or(|marker| marker.check(&file.base).is_ok())
                        && file.is_removed()?)
                };
                self.with_file("recover", &remove.disk, is_removed).await.map(to_recovery)
            }
            DiskIntent::Grow(grow) => {
                let grown = self.with_file("recover", &grow.disk, |file| file.has_grown()).await?;
                let size_bytes = grow.disk.size.bytes();
                let outcome = AllocatedSpace { size_bytes, reads_as_zeros: true }.into_outcome();
                Ok(if grown { Recovery::Done(outcome) } else { Recovery::NotStarted })
            }
        }
    }
}

fn done() -> Recovery {
    Recovery::Done(CallOutcome::default())
}

impl Storage for FileStorage {
    fn template(&self) -> DiskTemplate {
        self.directory.template
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            grow: Some(self),
            rename: Some(self),
            take_file: Some(self),
            user_snapshots: Some(self),
            fence: Some(self),
            ..Capabilities::default()
        }
    }

    fn list_pools(&self) -> BoxFuture<'_, Result<Vec<(String, PoolSpace)>, StorageError>> {
        Box::pin(async {
            let directory = self.directory.clone();
            let marker = self.marker.clone();
            let foreign_directory = self.foreign_directory.clone();
            let measure = move || {
                let others = directory.other_directories()?.into_iter();
                let others = others.filter(|other| Some(other) != foreign_directory.as_ref());
                let others =
                    others.filter(|other| SharedMarker::exists_in(other) == marker.is_some());
                let candidates = std::iter::once(directory.path).chain(others);
                let mounted = candidates
                    .filter(|path| marker.as_ref().is_none_or(|marker| marker.check(path).is_ok()));
                mounted
                    .map(|path| Ok((path.display().to_string(), measure_space(&path)?)))
                    .collect()
            };
            let pools = run_blocking(&*self.blocking, measure).await;
            pools.map_err(|source| StorageError::NoThread { attempt: "measure", source })?
        })
    }

    /// `pool_space` also serves existing disks, so it checks less than a new disk needs.
    fn check_health<'a>(
        &'a self,
        _check: &'a HealthCheck,
        pool: &'a StoragePool,
        _report: &'a mut HealthReport,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        let allowed = self.directory.allowed.clone();
        let path = PathBuf::from(pool.name());
        let check_pool = move || {
            if let Some(allowed) = allowed {
                allowed.check(&path.join("disk"))?;
            }
            // Missing directories below this ancestor are created with the first disk.
            let existing = path
                .ancestors()
                .find(|ancestor| ancestor.symlink_metadata().is_ok())
                .unwrap_or(&path);
            gantry_host::check_writable(existing).map_err(io_error("write to", existing))
        };
        Box::pin(async {
            self.pool_space(pool).await?;
            let result = run_blocking(&*self.blocking, check_pool).await;
            result.map_err(|source| StorageError::NoThread { attempt: "examine", source })?
        })
    }

    fn pool_space<'a>(
        &'a self,
        pool: &'a StoragePool,
    ) -> BoxFuture<'a, Result<PoolSpace, StorageError>> {
        let directory = self.directory.clone();
        let marker = self.marker.clone();
        let pool = pool.name().to_owned();
        let measure = move || {
            let pool = PathBuf::from(pool);
            let directory = directory.find_containing(&pool)?;
            if pool != directory.path {
                directory.check(&pool)?;
            }
            if let Some(marker) = marker {
                marker.check(&directory.path)?;
            }
            measure_space(&pool)
        };
        Box::pin(async {
            let space = run_blocking(&*self.blocking, measure).await;
            space.map_err(|source| StorageError::NoThread { attempt: "measure", source })?
        })
    }

    fn create<'a>(
        &'a self,
        new: &'a DiskCreate,
    ) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        let allowed = self.directory.allowed.clone();
        let marker = self.marker.clone();
        Box::pin(self.with_file("create a disk", &new.disk, move |file| {
            if let Some(marker) = marker {
                marker.check(&file.base)?;
            }
            if let Some(allowed) = allowed {
                allowed.check(&file.path)?;
            }
            file.create()
        }))
    }

    fn remove<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        let marker = self.marker.clone();
        Box::pin(self.with_file("remove a disk", disk, move |file| {
            // If the directory is not mounted, the disk only appears to be gone.
            if let Some(marker) = marker
                && !file.path.exists()
            {
                marker.check(&file.base)?;
            }
            file.remove()
        }))
    }

    fn find<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Option<DiskInfo>, StorageError>> {
        Box::pin(async {
            let size = self.with_file("look for a disk", disk, |file| file.size()).await?;
            Ok(size.map(|size_bytes| DiskInfo { size_bytes, in_use: false }))
        })
    }

    fn attach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Device, StorageError>> {
        Box::pin(self.with_file("attach a disk", disk, |file| {
            file.check_min_size()?;
            Ok(Device::Path(file.path.clone()))
        }))
    }

    fn detach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        // Attaching a file leaves nothing to undo, so this only validates the path.
        Box::pin(self.with_file("detach a disk", disk, |_| Ok(())))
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

impl Grow for FileStorage {
    fn grow<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        Box::pin(self.with_file("grow a disk", disk, |file| file.grow()))
    }
}

impl Rename for FileStorage {
    fn rename<'a>(&'a self, rename: &'a DiskRename) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async {
            let source = self.find_rename_source(rename).await?;
            self.with_file("rename a disk", &rename.disk, move |file| file.rename(&source)).await
        })
    }
}

/// Whether a path is absolute and has no empty, `.` or `..` components.
fn is_normalized(path: &Path) -> bool {
    // Check the raw bytes, because `Path::components` hides dots and repeated slashes.
    let mut names = path.as_os_str().as_bytes().split(|byte| *byte == b'/');
    path.is_absolute()
        && names.next() == Some(b"")
        && names.all(|name| !matches!(name, b"" | b"." | b".."))
}

/// The space of the file system that contains `path`, or would contain it once it is created.
fn measure_space(path: &Path) -> Result<PoolSpace, StorageError> {
    let existing = path.ancestors().find(|path| path.exists()).unwrap_or(Path::new("/"));
    let space = DiskSpace::measure(existing).map_err(|error| StorageError::Io {
        attempt: "measure",
        path: existing.to_owned(),
        source: io::Error::other(error),
    })?;
    Ok(PoolSpace::new(
        MiB::from_bytes_floor(space.total_bytes),
        MiB::from_bytes_floor(space.free_bytes),
    ))
}

fn io_error(attempt: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StorageError {
    let path = path.to_owned();
    move |source| StorageError::Io { attempt, path, source }
}

/// The file of one disk.
struct DiskFile {
    path: PathBuf,
    base: PathBuf,
    disk: Volume,
    size_bytes: u64,
}

impl DiskFile {
    fn size(&self) -> Result<Option<u64>, StorageError> {
        match self.path.symlink_metadata() {
            Ok(metadata) if metadata.is_file() => Ok(Some(metadata.len())),
            Ok(_) => {
                let source = io::Error::new(ErrorKind::InvalidInput, "not a regular file");
                Err(io_error("use", &self.path)(source))
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(source) => Err(io_error("look for", &self.path)(source)),
        }
    }

    fn temporary_path(&self) -> Result<PathBuf, StorageError> {
        durable::temporary_path(&self.path)
            .map_err(io_error("name a temporary file for", &self.path))
    }

    /// The actual size of the disk, which must exist.
    fn actual_bytes(&self) -> Result<u64, StorageError> {
        self.size()?.ok_or_else(|| StorageError::NotFound {
            disk: self.disk.uuid,
            location: self.path.display().to_string(),
        })
    }

    /// Checks that the disk exists and has exactly the configured size.
    fn check_exact_size(&self) -> Result<(), StorageError> {
        let actual_bytes = self.actual_bytes()?;
        if actual_bytes == self.size_bytes { Ok(()) } else { Err(self.conflict(actual_bytes)) }
    }

    /// Checks that the disk exists and is large enough.
    fn check_min_size(&self) -> Result<(), StorageError> {
        let actual_bytes = self.actual_bytes()?;
        if actual_bytes >= self.size_bytes { Ok(()) } else { Err(self.conflict(actual_bytes)) }
    }

    fn conflict(&self, actual_bytes: u64) -> StorageError {
        let path = self.path.clone();
        let expected_bytes = self.size_bytes;
        StorageError::Conflict { path, expected_bytes, actual_bytes }
    }

    /// Grows the file after checking the free space. Without the check, an attempt that cannot
    /// succeed would briefly fill the file system and stop the guests on it.
    fn grow(&self) -> Result<AllocatedSpace, StorageError> {
        let added = self.size_bytes.saturating_sub(self.actual_bytes()?);
        let parent = self.path.parent().unwrap_or(&self.base);
        if MiB(added.div_ceil(MIB_BYTES)) > measure_space(parent)?.free {
            let path = self.path.clone();
            let size = MiB(added.div_ceil(MIB_BYTES));
            return Err(StorageError::NoSpace { path, size, source: None });
        }
        let mut file = self.open_locked()?;
        durable::extend(&mut file, self.size_bytes)
            .map_err(self.classify_io_error("extend", &self.path))?;
        Ok(AllocatedSpace { size_bytes: self.actual_bytes()?, reads_as_zeros: true })
    }

    /// Whether the disk has its new size. Makes that size durable if so.
    fn has_grown(&self) -> Result<bool, StorageError> {
        if self.size()?.is_none_or(|actual| actual < self.size_bytes) {
            return Ok(false);
        }
        // The new size may only be in memory.
        let file = self.open_writable()?;
        file.sync_all().map(|()| true).map_err(io_error("flush", &self.path))
    }

    /// Whether the disk exists under its new name and not under the old one.
    fn is_renamed(&self, source: &Self) -> Result<bool, StorageError> {
        match (self.size()?, source.size()?) {
            (Some(_), None) => Ok(true),
            (Some(actual_bytes), Some(_)) => Err(self.conflict(actual_bytes)),
            (None, _) => Ok(false),
        }
    }

    fn rename(&self, source: &Self) -> Result<(), StorageError> {
        if self.is_renamed(source)? {
            return Ok(());
        }
        source.actual_bytes()?;
        if let Some(parent) = self.path.parent() {
            durable::create_dir(parent).map_err(io_error("create", parent))?;
        }
        durable::rename(&source.path, &self.path).map_err(io_error("rename", &source.path))?;
        source.remove_empty_parents();
        Ok(())
    }

    fn create(&self) -> Result<AllocatedSpace, StorageError> {
        // A new file reads as zeros. An existing one may have been written to by a guest.
        let created =
            |reads_as_zeros| AllocatedSpace { size_bytes: self.size_bytes, reads_as_zeros };
        match self.check_exact_size() {
            Err(StorageError::NotFound { .. }) => {}
            result => return result.map(|()| created(false)),
        }
        if let Some(parent) = self.path.parent() {
            durable::create_dir(parent).map_err(self.classify_io_error("create", parent))?;
        }
        let temporary = self.temporary_path()?;
        let result = self.create_via_temporary(&temporary);
        if result.is_err()
            && let Err(error) = durable::remove(&temporary)
        {
            let path = temporary.display();
            tracing::warn!(%path, %error, "could not remove an incomplete disk");
        }
        result.map(|()| created(true))
    }

    fn create_via_temporary(&self, temporary: &Path) -> Result<(), StorageError> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let mut file =
            options.open(temporary).map_err(self.classify_io_error("create", temporary))?;
        durable::preallocate(&mut file, self.size_bytes)
            .and_then(|()| file.sync_all())
            .map_err(self.classify_io_error("reserve space for", temporary))?;
        durable::rename(temporary, &self.path).map_err(self.classify_io_error("rename", temporary))
    }

    /// Converts an I/O error to `NoSpace` if that is what it means, and to `Io` otherwise.
    fn classify_io_error(
        &self,
        attempt: &'static str,
        path: &Path,
    ) -> impl FnOnce(io::Error) -> StorageError {
        let disk_path = self.path.clone();
        let size = self.disk.size;
        let path = path.to_owned();
        move |source| match source.kind() {
            ErrorKind::StorageFull | ErrorKind::FileTooLarge | ErrorKind::QuotaExceeded => {
                StorageError::NoSpace { path: disk_path, size, source: Some(source) }
            }
            _ => StorageError::Io { attempt, path, source },
        }
    }

    fn remove(&self) -> Result<(), StorageError> {
        self.remove_snapshots()?;
        for path in [self.path.clone(), self.temporary_path()?] {
            match durable::remove(&path) {
                // The parent directory does not exist either.
                Err(error) if error.kind() == ErrorKind::NotADirectory => {}
                removed => removed.map_err(io_error("remove", &path))?,
            }
        }
        self.remove_empty_parents();
        Ok(())
    }

    /// Removes an instance's directory with its last disk. A failure is harmless and is ignored.
    fn remove_empty_parents(&self) {
        let parents = self.path.ancestors().skip(1);
        for parent in parents.take_while(|path| *path != self.base) {
            if std::fs::remove_dir(parent).is_err() || durable::sync_parent(parent).is_err() {
                break;
            }
        }
    }

    fn open_read_only(&self) -> Result<File, StorageError> {
        File::open(&self.path).map_err(io_error("open", &self.path))
    }

    fn open_writable(&self) -> Result<File, StorageError> {
        let mut options = OpenOptions::new();
        options.read(true).write(true);
        options.open(&self.path).map_err(io_error("open", &self.path))
    }

    /// Opens the disk for a change that a failover must wait for.
    fn open_locked(&self) -> Result<File, StorageError> {
        let file = self.open_writable()?;
        file_locks::lock_for_writing(&file).map_err(io_error("lock", &self.path))?;
        Ok(file)
    }

    /// Returns the disk if its creation finished. Otherwise removes the incomplete file.
    fn recover_create(&self) -> Result<Option<AllocatedSpace>, StorageError> {
        match self.check_exact_size() {
            Ok(()) => {
                // The file was renamed, but the directory may not have been flushed.
                durable::sync_parent(&self.path).map_err(io_error("flush", &self.path))?;
                Ok(Some(AllocatedSpace { size_bytes: self.size_bytes, reads_as_zeros: true }))
            }
            Err(StorageError::NotFound { .. }) => {
                let temporary = self.temporary_path()?;
                match durable::remove(&temporary) {
                    Ok(()) => Ok(None),
                    Err(error) if error.kind() == ErrorKind::NotADirectory => Ok(None),
                    Err(source) => Err(io_error("remove", &temporary)(source)),
                }
            }
            Err(error) => Err(error),
        }
    }

    fn is_removed(&self) -> Result<bool, StorageError> {
        if self.size()?.is_some() {
            return Ok(false);
        }
        self.remove().map(|()| true)
    }
}
