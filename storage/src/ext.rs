//! The `ext` template: disks that external provider scripts manage, as described in
//! ganeti-extstorage-interface(7).
//!
//! The interface cannot report whether a volume exists, so a volume that cannot be attached counts
//! as missing. A lookup therefore attaches the volume, and detaches it again unless it was already
//! attached. Each attached volume has a marker file, so that a restarted daemon still knows which
//! volumes are attached.
//!
//! Some providers name a volume after the disk's name or a parameter, so a new disk can lead to the
//! volume of another. Further marker files record whether a creation made the volume.

mod markers;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::{Blocking, Command, CommandError, CommandRunner, Device, RbdImage, run_blocking};
use gantry_model::config::disks::{EXT_POOL, StoragePool};
use gantry_model::config::{DiskLocation, DiskTemplate, Volume};
use gantry_model::ids::DiskUuid;
use gantry_model::names::InstanceName;
use gantry_model::rpc::calls::{DiskCreate, DiskRename, Recovery};
use gantry_model::search_paths::is_program_name;
use gantry_model::storage_units::ProviderReport;
use gantry_wire::ErrorChain;
use tokio::sync::Mutex;

use self::markers::Marker;
use crate::blockdev::find_device;
use crate::contract::grow::Grow;
use crate::contract::rename::Rename;
use crate::contract::snapshot::Snapshot;
use crate::contract::{
    AllocatedSpace, Capabilities, DiskInfo, DiskIntent, PoolSpace, Providers, Storage,
    check_min_size, recover_by_finding,
};
use crate::error::StorageError;
use crate::lvm::OWNER_TAG;

const REQUIRED_FILES: [&str; 8] =
    ["attach", "create", "detach", "grow", "remove", "setinfo", "verify", "parameters.list"];

/// How long a script may take. A storage array may need minutes for a volume.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// The external storage providers of one node.
pub struct ExtStorage {
    runner: Arc<dyn CommandRunner>,
    blocking: Arc<dyn Blocking>,
    search_path: Vec<PathBuf>,
    /// The directory with the marker files.
    marker_dir: PathBuf,
    /// Serializes operations on a disk, so that a lookup cannot detach a volume that was just
    /// attached for a guest. The first byte of the disk's id selects the lock.
    locks: [Mutex<()>; 16],
}

/// The scripts of a provider, for one disk.
struct Scripts<'a> {
    storage: &'a ExtStorage,
    disk: &'a Volume,
    provider: &'a str,
    directory: PathBuf,
    variables: Vec<(String, String)>,
    _guard: tokio::sync::MutexGuard<'a, ()>,
}

/// The parsed output of the `attach` script. The script may omit the device if it prints a URI.
struct AttachOutput {
    path: Option<PathBuf>,
    /// The userspace access URI for KVM.
    uri: Option<String>,
    info: DiskInfo,
}

/// The reason why a provider cannot be used.
#[derive(Debug, thiserror::Error)]
enum ProviderError {
    #[error(
        "there is no storage provider {name} in {}; install its scripts there, or, in a program \
         that embeds Gantry, register it with `with_storage_provider`",
        join_paths(search_path)
    )]
    NotFound { name: String, search_path: Vec<PathBuf> },
    #[error("storage provider {name} lacks {}", file.display())]
    MissingFile { name: String, file: PathBuf },
    #[error("{} of storage provider {name} is not executable", script.display())]
    NotExecutable { name: String, script: PathBuf },
    #[error("parameters.list of provider {name}")]
    UnreadableParameters { name: String, source: io::Error },
}

fn join_paths(directories: &[PathBuf]) -> String {
    let paths: Vec<_> = directories.iter().map(|path| path.display().to_string()).collect();
    paths.join(" or ")
}

/// Returns the directory of a complete provider.
fn find_provider(search_path: &[PathBuf], name: &str) -> Result<PathBuf, ProviderError> {
    let mut candidates =
        search_path.iter().filter(|_| is_program_name(name)).map(|parent| parent.join(name));
    let Some(directory) = candidates.find(|candidate| candidate.is_dir()) else {
        return Err(ProviderError::NotFound {
            name: name.to_owned(),
            search_path: search_path.to_vec(),
        });
    };
    read_parameters(&directory, name)?;
    Ok(directory)
}

/// Checks that the provider is complete, and returns the entries of its `parameters.list`.
fn read_parameters(directory: &Path, name: &str) -> Result<Vec<(String, String)>, ProviderError> {
    if let Some(file) = REQUIRED_FILES.iter().find(|file| !directory.join(file).is_file()) {
        return Err(ProviderError::MissingFile {
            name: name.to_owned(),
            file: directory.join(file),
        });
    }
    let scripts =
        REQUIRED_FILES.iter().filter(|file| !file.contains('.')).map(|file| directory.join(file));
    if let Some(script) = scripts.into_iter().find(|script| !gantry_host::may_execute(script)) {
        return Err(ProviderError::NotExecutable { name: name.to_owned(), script });
    }
    let list = std::fs::read_to_string(directory.join("parameters.list"))
        .map_err(|source| ProviderError::UnreadableParameters { name: name.to_owned(), source })?;
    let split = |line: &str| {
        let (name, text) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        (name.to_owned(), text.trim().to_owned())
    };
    Ok(list.lines().map(str::trim).filter(|line| !line.is_empty()).map(split).collect())
}

fn list_providers(search_path: &[PathBuf]) -> Result<Vec<ProviderReport>, StorageError> {
    let mut providers = Vec::new();
    for parent in search_path.iter().filter(|parent| parent.is_dir()) {
        let io_error = |source| StorageError::Io { attempt: "list", path: parent.clone(), source };
        for entry in std::fs::read_dir(parent).map_err(io_error)? {
            let entry = entry.map_err(io_error)?;
            let directory = entry.path();
            let name = entry.file_name().display().to_string();
            if directory.is_dir() && is_program_name(&name) {
                let parameters = read_parameters(&directory, &name);
                let problem = parameters.as_ref().err().map(|error| ErrorChain(error).to_string());
                let path = directory.display().to_string();
                providers.push(ProviderReport {
                    name,
                    path,
                    problem,
                    parameters: parameters.unwrap_or_default(),
                    has_snapshots: gantry_host::may_execute(&directory.join("snapshot")),
                });
            }
        }
    }
    Ok(providers)
}

impl Providers for ExtStorage {
    fn list_providers(&self) -> BoxFuture<'_, Result<Vec<ProviderReport>, StorageError>> {
        let search_path = self.search_path.clone();
        Box::pin(async { self.run_blocking(move || list_providers(&search_path)).await? })
    }
}

impl ExtStorage {
    /// Uses the providers in `search_path`. The marker files are kept in a dedicated directory.
    #[must_use]
    pub fn new(
        runner: Arc<dyn CommandRunner>,
        blocking: Arc<dyn Blocking>,
        search_path: Vec<PathBuf>,
        marker_dir: PathBuf,
    ) -> Self {
        Self { runner, blocking, search_path, marker_dir, locks: Default::default() }
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, StorageError> {
        let result = run_blocking(&*self.blocking, work).await;
        result.map_err(|source| StorageError::NoThread { attempt: "use a provider", source })
    }

    /// Returns the directory of a complete provider.
    async fn load_provider(&self, name: &str) -> Result<PathBuf, StorageError> {
        let search_path = self.search_path.clone();
        let name = name.to_owned();
        let found = self.run_blocking(move || find_provider(&search_path, &name)).await?;
        found.map_err(|error| StorageError::NotSetUp { reason: ErrorChain(&error).to_string() })
    }

    async fn lock_and_load_scripts<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> Result<Scripts<'a>, StorageError> {
        let DiskLocation::Ext { provider, name, parameters, label, .. } = &disk.location else {
            return Err(StorageError::wrong_template(DiskTemplate::Ext, disk));
        };
        if disk.size.0 == 0 {
            return Err(StorageError::BadSize { size: disk.size });
        }
        let directory = self.load_provider(provider).await?;
        let extp_variables = parameters
            .iter()
            .map(|(key, value)| (format!("EXTP_{}", key.to_uppercase()), value.clone()));
        let ids = [("VOL_NAME".into(), name.clone()), ("VOL_UUID".into(), disk.uuid.to_string())];
        let label = label.clone().map(|label| ("VOL_CNAME".into(), label));
        let storage = self;
        let variables = extp_variables.chain(ids).chain(label).collect();
        let _guard =
            self.locks[usize::from(disk.uuid.0.as_bytes()[0]) % self.locks.len()].lock().await;
        Ok(Scripts { storage, disk, provider, directory, variables, _guard })
    }
}

impl Scripts<'_> {
    async fn run(
        &self,
        script: &'static str,
        extra_variables: &[(&str, String)],
    ) -> Result<String, StorageError> {
        let mut command =
            Command::new(self.directory.join(script)).cwd(&self.directory).timeout(SCRIPT_TIMEOUT);
        for (key, value) in &self.variables {
            command = command.env(key.as_str(), value);
        }
        for (key, value) in extra_variables {
            command = command.env(*key, value);
        }
        match self.storage.runner.run(command).await {
            Ok(output) => Ok(output.text()),
            Err(CommandError::NotFound { .. }) if matches!(script, "open" | "close") => {
                Ok(String::new())
            }
            Err(source) => Err(StorageError::Tool {
                program: format!("provider {}", self.provider),
                attempt: script,
                name: self.disk.location.to_string(),
                hint: "",
                source: source.into(),
            }),
        }
    }

    /// Creates the volume, unless an earlier attempt has. Refuses a volume that was there before.
    async fn create(&self) -> Result<(), StorageError> {
        if self.has(Marker::Claimed).await? {
            if self.find().await?.is_some() {
                // Another disk may have made it since the earlier attempt was interrupted.
                if self.has(Marker::NotCreated).await? && self.is_found_by_other_disks().await? {
                    return Err(StorageError::VolumeExists { provider: self.provider.to_owned() });
                }
                return self.clear(Marker::NotCreated).await;
            }
            self.set(Marker::NotCreated).await?;
        } else {
            self.set(Marker::NotCreated).await?;
            // It stays attached, because a guest may be using it.
            if self.try_attach().await?.is_some() {
                return Err(StorageError::VolumeExists { provider: self.provider.to_owned() });
            }
            self.set(Marker::Claimed).await?;
        }
        match self.run("create", &[("VOL_SIZE", self.disk.size.0.to_string())]).await {
            Ok(_) => self.clear(Marker::NotCreated).await,
            // The cause may be an existing volume that only another node can attach.
            Err(error) => self.clear(Marker::Claimed).await.and(Err(error)),
        }
    }

    async fn has_completed_creation(&self) -> Result<bool, StorageError> {
        Ok(self.has(Marker::Claimed).await? && !self.has(Marker::NotCreated).await?)
    }

    /// Whether the provider ignores the disk's unique name, so that a disk with the same label and
    /// parameters would get the same volume.
    async fn is_found_by_other_disks(&self) -> Result<bool, StorageError> {
        let unused = uuid::Uuid::from_u128(!self.disk.uuid.0.as_u128());
        let name = format!("{unused}.ext.disk{}", self.disk.index);
        let ids = [("VOL_NAME", name), ("VOL_UUID", unused.to_string())];
        Ok(self.try_attach_with(&ids).await?.is_some())
    }

    /// Runs the `attach` script. Returns `None` if the provider refuses to attach the volume.
    async fn try_attach(&self) -> Result<Option<AttachOutput>, StorageError> {
        self.try_attach_with(&[]).await
    }

    async fn try_attach_with(
        &self,
        variables: &[(&str, String)],
    ) -> Result<Option<AttachOutput>, StorageError> {
        let stdout = match self.run("attach", variables).await {
            Err(StorageError::Tool { source, .. })
                if matches!(*source, CommandError::Failed { .. }) =>
            {
                let disk = self.disk.uuid;
                let error = ErrorChain(&*source);
                tracing::info!(%disk, %error, "a volume that cannot be attached counts as missing");
                return Ok(None);
            }
            stdout => stdout?,
        };
        let path = PathBuf::from(stdout.lines().next().unwrap_or_default());
        let uris = stdout.lines().skip(1).filter_map(|line| line.trim().split_once(':'));
        let uri = uris
            .filter(|(hypervisor, _)| hypervisor.eq_ignore_ascii_case("kvm"))
            .map(|(_, uri)| uri.into())
            .next();
        if let Some(image_uri) = uri.as_deref().filter(|_| path.as_os_str().is_empty()) {
            let found =
                DiskInfo { size_bytes: self.query_image_size(image_uri).await?, in_use: false };
            return Ok(Some(AttachOutput { path: None, uri, info: found }));
        }
        let found = find_device(&*self.storage.blocking, path.clone()).await?;
        // Some providers print where the device would be, whether or not the volume exists.
        let device = path.clone();
        if found.is_none() && !self.storage.run_blocking(move || device.exists()).await? {
            tracing::info!(disk = %self.disk.uuid, ?path, "the provider's device does not exist");
            return Ok(None);
        }
        let reason = format!("provider {} names no block device, but {path:?}", self.provider);
        let found = found.ok_or(StorageError::NotSetUp { reason })?;
        Ok(Some(AttachOutput { path: Some(path), uri, info: found }))
    }

    fn parse_rbd_uri(&self, uri: Option<&str>) -> Result<RbdImage, StorageError> {
        uri.and_then(RbdImage::from_uri).ok_or_else(|| StorageError::NotSetUp {
            reason: format!(
                "for access=userspace, attach of provider {} must print a line \
                 kvm:rbd:POOL/[NAMESPACE/]IMAGE[:id=USER][:conf=PATH]",
                self.provider
            ),
        })
    }

    async fn query_image_size(&self, uri: &str) -> Result<u64, StorageError> {
        crate::rbd::query_image_size(&*self.storage.runner, &self.parse_rbd_uri(Some(uri))?).await
    }

    async fn attach(&self) -> Result<AttachOutput, StorageError> {
        let location = self.disk.location.to_string();
        self.try_attach().await?.ok_or(StorageError::NotFound { disk: self.disk.uuid, location })
    }

    /// Returns the device of a volume that is already open.
    async fn attach_device_or_image(&self) -> Result<Device, StorageError> {
        let attached = self.attach().await?;
        match attached.path {
            Some(path) => Ok(Device::Path(path)),
            None => self.parse_rbd_uri(attached.uri.as_deref()).map(Device::Rbd),
        }
    }

    /// Opens the volume and returns the device that `choose` selects.
    async fn open(
        &self,
        choose: impl FnOnce(AttachOutput) -> Result<Device, StorageError>,
    ) -> Result<Device, StorageError> {
        let attached = self.attach().await?;
        self.set(Marker::Attached).await?;
        self.clear(Marker::NotCreated).await?;
        check_min_size(self.disk, Some(attached.info.size_bytes))?;
        let device = choose(attached)?;
        // A migration opens the volume on two nodes, and this call cannot know whether one follows.
        self.run("open", &[("VOL_OPEN_EXCLUSIVE", "False".to_owned())]).await?;
        Ok(device)
    }

    /// Inspects the volume, and leaves it attached only if it was attached before.
    async fn inspect(&self) -> Result<Option<AttachOutput>, StorageError> {
        let Some(mut attached) = self.try_attach().await? else { return Ok(None) };
        attached.info.in_use = self.has(Marker::Attached).await?;
        if !attached.info.in_use {
            self.run("detach", &[]).await?;
        }
        Ok(Some(attached))
    }

    async fn find(&self) -> Result<Option<DiskInfo>, StorageError> {
        Ok(self.inspect().await?.map(|attached| attached.info))
    }

    /// Describes the newly allocated space of the volume, which starts at `offset` bytes.
    async fn inspect_allocated_space(&self, offset: u64) -> Result<AllocatedSpace, StorageError> {
        let attached = self.inspect().await?;
        let size_bytes = attached.as_ref().map(|attached| attached.info.size_bytes);
        let size_bytes = check_min_size(self.disk, size_bytes)?;
        let reads_as_zeros = match attached {
            // Without a device the volume cannot be wiped, but Ceph knows whether that is needed.
            Some(AttachOutput { path: None, uri, .. }) => {
                let image = self.parse_rbd_uri(uri.as_deref())?;
                crate::rbd::is_unallocated(&*self.storage.runner, &image, offset).await?
            }
            _ => false,
        };
        Ok(AllocatedSpace { size_bytes, reads_as_zeros })
    }

    async fn query_size(&self) -> Result<Option<u64>, StorageError> {
        Ok(self.find().await?.map(|found| found.size_bytes))
    }

    async fn detach(&self) -> Result<(), StorageError> {
        if self.has(Marker::Attached).await? {
            self.run("close", &[]).await?;
            self.run("detach", &[]).await?;
        }
        self.clear(Marker::Attached).await
    }

    async fn set_owner(&self, owner: &InstanceName) -> Result<(), StorageError> {
        let text = format!("{OWNER_TAG}{owner}").chars().take(128).collect();
        self.run("setinfo", &[("VOL_METADATA", text)]).await.map(drop)
    }
}

impl Storage for ExtStorage {
    fn template(&self) -> DiskTemplate {
        DiskTemplate::Ext
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            grow: Some(self),
            rename: Some(self),
            providers: Some(self),
            snapshot: Some(self),
            ..Capabilities::default()
        }
    }

    fn response_timeout(&self) -> Duration {
        SCRIPT_TIMEOUT
    }

    fn list_pools(&self) -> BoxFuture<'_, Result<Vec<(String, PoolSpace)>, StorageError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Scripts cannot report their space, so this only checks that the provider is complete.
    fn pool_space<'a>(
        &'a self,
        pool: &'a StoragePool,
    ) -> BoxFuture<'a, Result<PoolSpace, StorageError>> {
        Box::pin(async move {
            if pool.name() != EXT_POOL {
                self.load_provider(pool.name()).await?;
            }
            Ok(PoolSpace::UNLIMITED)
        })
    }

    fn create<'a>(
        &'a self,
        new: &'a DiskCreate,
    ) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        Box::pin(async {
            let scripts = self.lock_and_load_scripts(&new.disk).await?;
            scripts.create().await?;
            let allocated = scripts.inspect_allocated_space(0).await?;
            scripts.set_owner(&new.owner).await?;
            Ok(allocated)
        })
    }

    fn remove<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async {
            let scripts = self.lock_and_load_scripts(disk).await?;
            if scripts.has(Marker::NotCreated).await? {
                return Ok(());
            }
            scripts.detach().await?;
            if let Err(error) = scripts.run("remove", &[]).await
                && scripts.find().await?.is_some()
            {
                return Err(error);
            }
            scripts.clear(Marker::Claimed).await
        })
    }

    fn undo_create<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async {
            let is_ours = self.lock_and_load_scripts(disk).await?.has_completed_creation().await?;
            if is_ours { self.remove(disk).await } else { Ok(()) }
        })
    }

    fn find<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Option<DiskInfo>, StorageError>> {
        Box::pin(async { self.lock_and_load_scripts(disk).await?.find().await })
    }

    fn attach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Device, StorageError>> {
        Box::pin(async {
            let scripts = self.lock_and_load_scripts(disk).await?;
            let reason = format!(
                "provider {} offers no block device, so only a guest with access=userspace can use \
                 its volumes",
                scripts.provider
            );
            scripts
                .open(|attached| {
                    attached.path.map(Device::Path).ok_or(StorageError::NotSetUp { reason })
                })
                .await
        })
    }

    fn attach_for_guest<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Device, StorageError>> {
        if !matches!(disk.location, DiskLocation::Ext { userspace: true, .. }) {
            return self.attach(disk);
        }
        Box::pin(async {
            let scripts = self.lock_and_load_scripts(disk).await?;
            scripts
                .open(|attached| scripts.parse_rbd_uri(attached.uri.as_deref()).map(Device::Rbd))
                .await
        })
    }

    fn attach_reader<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Device, StorageError>> {
        Box::pin(async {
            match self.lock_and_load_scripts(disk).await?.attach_device_or_image().await? {
                Device::Rbd(image) => crate::rbd::map_read_only(&*self.runner, &image).await,
                device => Ok(device),
            }
        })
    }

    fn detach_reader<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async {
            match self.lock_and_load_scripts(disk).await?.attach_device_or_image().await? {
                Device::Rbd(image) => crate::rbd::unmap(&*self.runner, &image).await,
                _ => Ok(()),
            }
        })
    }

    fn allocates_on_demand(&self) -> bool {
        true
    }

    fn detach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async { self.lock_and_load_scripts(disk).await?.detach().await })
    }

    fn recover<'a>(&'a self, intent: DiskIntent<'a>) -> BoxFuture<'a, Recovery> {
        Box::pin(async move {
            if let DiskIntent::Create(new) = intent
                && let Ok(scripts) = self.lock_and_load_scripts(&new.disk).await
                && !scripts.has_completed_creation().await.unwrap_or(false)
            {
                return Recovery::NotStarted;
            }
            recover_by_finding(self, intent, false).await
        })
    }
}

impl Grow for ExtStorage {
    fn grow<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        Box::pin(async {
            let scripts = self.lock_and_load_scripts(disk).await?;
            let old_size = scripts.query_size().await?.filter(|bytes| *bytes < disk.size.bytes());
            if let Some(old) = old_size {
                let sizes = [("VOL_SIZE", old >> 20), ("VOL_NEW_SIZE", disk.size.0)];
                scripts.run("grow", &sizes.map(|(key, size)| (key, size.to_string()))).await?;
            }
            // A repeated call cannot know where the new space begins.
            scripts.inspect_allocated_space(old_size.unwrap_or(0)).await
        })
    }
}

impl Snapshot for ExtStorage {
    fn snapshot<'a>(
        &'a self,
        disk: &'a Volume,
        id: DiskUuid,
    ) -> BoxFuture<'a, Result<Volume, StorageError>> {
        Box::pin(async move {
            let snapshot = disk.snapshot(id).ok_or(StorageError::NoSnapshots(disk.template()))?;
            let DiskLocation::Ext { name, .. } = &snapshot.location else {
                return Err(StorageError::wrong_template(DiskTemplate::Ext, disk));
            };
            if self.find(&snapshot).await?.is_none() {
                let size = disk.size.0.to_string();
                let variables = [("VOL_SNAPSHOT_NAME", name.clone()), ("VOL_SNAPSHOT_SIZE", size)];
                self.lock_and_load_scripts(disk).await?.run("snapshot", &variables).await?;
            }
            Ok(snapshot)
        })
    }
}

/// The volume keeps its name. The provider is only told the new owner.
impl Rename for ExtStorage {
    fn rename<'a>(&'a self, rename: &'a DiskRename) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async {
            let Some(owner) = &rename.owner else { return Ok(()) };
            self.lock_and_load_scripts(&rename.disk).await?.set_owner(owner).await
        })
    }
}
