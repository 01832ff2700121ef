//! The state directory, in which a daemon stores all of its files.
//!
//! ```text
//! node.json        the node's identity and address, and the last known master
//! trust.pem, node.pem, admin.pem, reader.pem, endpoint.keys    (gantry_link::identity)
//! cluster.key      on master candidates, except witnesses: opens the secrets in the log
//! authority.pem    the CA, on the first node until the master has sealed it into the log
//! endpoint         where the daemon listens; read by commands
//! socket/          the socket for commands on this machine
//! lock             held by the daemon while it runs
//! serving          locked while commands should wait for the socket
//! log/             the replicated log, on Raft members
//! log-*            old logs, moved aside after a demotion or by a recovery
//! agent.redb       the intent journal
//! file-storage-paths   where image files may be created; written by the node's administrator
//! image-paths      where images and kernels of guests may be, if not in the usual directories
//! guest-programs   which programs may run guests (kvm_path), if not only the usual ones; written
//!                  by the node's administrator
//! hypervisor-provider   the name of the external hypervisor, if a program has registered one
//! commands.log     the commands run on this machine; rotated to commands.log.1
//! run/             runtime files of guests; short because socket paths are limited in length
//! fake/            the state of the fake hypervisor and storage
//! ```

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use gantry_host::fs::durable;
use gantry_link::identity::{IdentityDir, IdentityError};
use gantry_model::config::trust::RevocationList;
use gantry_model::ids::{ClusterUuid, NodeUuid};
use gantry_model::names::{ClusterName, NodeName};
use gantry_node::journal::Journal;
use gantry_storage::AllowedPaths;
use gantry_store::disk::OUTDATED_FILE;
use gantry_wire::Role;
use serde::{Deserialize, Serialize};

/// The newest format of `node.json` that this program supports.
const NODE_FILE_VERSION: u32 = 1;

/// The file of the log in its directory.
const LOG_FILE: &str = "raft.redb";

/// These allowlists are kept when the node leaves its cluster.
const ALLOWLIST_FILES: [&str; 3] = ["file-storage-paths", "guest-programs", "image-paths"];

/// The complete new log of a recovery, until it replaces the old one.
const RECOVERED_LOG: &str = "log.recovered";

/// An error in accessing a state directory.
#[derive(Debug, thiserror::Error)]
pub enum StateDirError {
    /// A file cannot be read or written.
    #[error("{action} {}", path.display())]
    File {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// `node.json` is malformed.
    #[error("{} is damaged", path.display())]
    Damaged {
        path: PathBuf,
        #[source]
        source: serde_json::Error,
    },
    /// A log or journal exists, but `node.json` does not.
    #[error(
        "{} belongs to a cluster, but node.json is missing beside it. Restore node.json from a \
         backup, or move the other files away if you do not need them",
        path.display()
    )]
    Orphaned { path: PathBuf },
    /// Written by a newer program.
    #[error("{} has format {version}, this program reads {NODE_FILE_VERSION}", path.display())]
    TooNew { path: PathBuf, version: u32 },
    /// Another process holds the directory's lock.
    #[error("another daemon uses {}", path.display())]
    InUse { path: PathBuf },
    /// The shared storage directory is inside the state directory, so other nodes could lose it.
    #[error(
        "shared file storage directory {} is inside the state directory {}, which is moved aside \
         when the node leaves: choose one outside",
        path.display(),
        state_dir.display()
    )]
    SharedDirInside { path: PathBuf, state_dir: PathBuf },
    /// The keys or certificates are not usable.
    #[error("identity in {}", path.display())]
    Identity {
        path: PathBuf,
        #[source]
        source: IdentityError,
    },
}

/// The contents of `node.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFile {
    /// The format version.
    pub version: u32,
    pub cluster: ClusterUuid,
    pub cluster_name: ClusterName,
    pub node: NodeUuid,
    pub name: NodeName,
    /// Where its daemon listens, `host:port`.
    pub address: String,
    /// Directory of `file` disks.
    pub file_storage_dir: String,
    /// Directory of `sharedfile` disks; empty if there is none.
    pub shared_file_storage_dir: String,
    /// Whether the node is a Raft member.
    pub holds_log: bool,
    /// Whether the log has been open while the node was reachable. The node may have voted since
    /// then, so it must not vote again without that log. The flag is stored outside the log
    /// directory to survive its loss.
    pub log_in_use: bool,
    /// Whether the journal has been opened, and so may record actions that must not be repeated.
    pub journal_in_use: bool,
    /// The master when this was written.
    pub master: NodeUuid,
    /// Where the master listens.
    pub master_address: String,
    /// The revocation list last received from the master.
    pub revocations: RevocationList,
}

impl NodeFile {
    /// The format version that this program writes.
    pub const VERSION: u32 = NODE_FILE_VERSION;
}

/// A state directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateDir(PathBuf);

/// The field that all formats of `node.json` share.
#[derive(serde::Deserialize)]
struct VersionHeader {
    version: u32,
}

impl StateDir {
    /// Wraps `path` without accessing the disk.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Directory of the replicated log.
    #[must_use]
    pub fn log_dir(&self) -> PathBuf {
        self.0.join("log")
    }

    /// Checks that the `shared` storage directory is outside the state directory, whose contents
    /// are moved aside when the node leaves its cluster.
    ///
    /// # Errors
    /// [`StateDirError::SharedDirInside`] if it is inside.
    pub fn check_outside(&self, shared: &str) -> Result<(), StateDirError> {
        if shared.is_empty() || !Path::new(shared).starts_with(&self.0) {
            return Ok(());
        }
        Err(StateDirError::SharedDirInside { path: shared.into(), state_dir: self.0.clone() })
    }

    /// Directory of the guests' runtime files.
    #[must_use]
    pub fn run_dir(&self) -> PathBuf {
        self.0.join("run")
    }

    /// The file that lists the directories in which image files may be created.
    #[must_use]
    pub fn storage_paths_file(&self) -> PathBuf {
        self.0.join("file-storage-paths")
    }

    /// Adds the cluster's storage directories to `file-storage-paths` when the node creates or
    /// joins a cluster. Existing entries are kept.
    ///
    /// # Errors
    /// [`StateDirError::File`] if the list cannot be read or written.
    pub fn write_storage_paths(&self, file: &NodeFile) -> Result<(), StateDirError> {
        let path = self.storage_paths_file();
        let existing = match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            existing => existing.map_err(|source| self.file_error("read", &path, source))?,
        };
        let directories = [file.file_storage_dir.as_str(), file.shared_file_storage_dir.as_str()];
        let text = AllowedPaths::render(&existing, directories);
        durable::write(&path, text.as_bytes())
            .map_err(|source| self.file_error("write", &path, source))
    }

    /// Directory of the fake hypervisor and storage.
    #[must_use]
    pub fn fake_dir(&self) -> PathBuf {
        self.0.join("fake")
    }

    /// Makes the fake backends keep their state in `shared`, unless they already have a directory.
    /// Nodes on one machine need a common one for migration and replication.
    ///
    /// # Errors
    /// [`StateDirError::File`] if the directory or the link to it cannot be created.
    pub fn share_fakes(&self, shared: &Path) -> Result<(), StateDirError> {
        std::fs::create_dir_all(shared)
            .map_err(|source| self.file_error("create", shared, source))?;
        let own = self.fake_dir();
        if own.exists() {
            return Ok(());
        }
        std::os::unix::fs::symlink(shared, &own)
            .map_err(|source| self.file_error("create", &own, source))
    }

    /// The socket for commands on this machine.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.0.join(gantry_client::SOCKET_FILE)
    }

    /// Creates the socket's directory. With `is_shared`, other users may traverse the state
    /// directory to reach the socket, but cannot access anything else in it.
    ///
    /// # Errors
    /// [`StateDirError::File`] if it cannot be created or permissions cannot be set.
    pub fn create_socket_dir(&self, is_shared: bool) -> Result<(), StateDirError> {
        use std::os::unix::fs::PermissionsExt;
        let chmod = |path: &Path, mode| {
            std::fs::set_permissions(path, PermissionsExt::from_mode(mode))
                .map_err(|source| self.file_error("set the permissions of", path, source))
        };
        let dir = self.0.join("socket");
        durable::create_dir(&dir).map_err(|source| self.file_error("create", &dir, source))?;
        if !is_shared {
            chmod(&dir, 0o700)?;
            return chmod(&self.0, 0o700);
        }
        for name in self.list_entries()? {
            let path = self.0.join(&name);
            let metadata = std::fs::symlink_metadata(&path)
                .map_err(|source| self.file_error("examine", &path, source))?;
            let mode = metadata.permissions().mode() & 0o7777;
            if !metadata.is_symlink() && mode & 0o077 != 0 && path != dir {
                chmod(&path, mode & !0o077)?;
            }
        }
        chmod(&dir, 0o711)?;
        chmod(&self.0, 0o711)
    }

    fn list_entries(&self) -> Result<Vec<String>, StateDirError> {
        let read_error = |source| self.file_error("read", &self.0, source);
        let entries = std::fs::read_dir(&self.0).map_err(read_error)?;
        let names = entries.map(|entry| {
            let entry = entry.map_err(read_error)?;
            Ok(entry.file_name().to_string_lossy().into_owned())
        });
        names.collect()
    }

    /// Creates the directory with mode 0700.
    ///
    /// # Errors
    /// [`StateDirError::File`] if it cannot be created.
    pub fn create(&self) -> Result<(), StateDirError> {
        use std::os::unix::fs::DirBuilderExt;
        let mut builder = std::fs::DirBuilder::new();
        builder
            .recursive(true)
            .mode(0o700)
            .create(&self.0)
            .map_err(|source| self.file_error("create", &self.0, source))
    }

    /// Opens the node's keys and certificates.
    ///
    /// # Errors
    /// [`StateDirError::Identity`] if the directory is unusable.
    pub fn identity(&self) -> Result<IdentityDir, StateDirError> {
        IdentityDir::open(&self.0).map_err(|source| self.identity_error(source))
    }

    /// Adds this directory's path to an identity error.
    #[must_use]
    pub fn identity_error(&self, source: IdentityError) -> StateDirError {
        StateDirError::Identity { path: self.0.clone(), source }
    }

    /// Reads `node.json`; `None` if the directory belongs to no cluster.
    ///
    /// # Errors
    /// [`StateDirError::File`], [`StateDirError::Damaged`] or [`StateDirError::TooNew`].
    pub fn load_node(&self) -> Result<Option<NodeFile>, StateDirError> {
        let path = self.node_file();
        let bytes =
            durable::read(&path).map_err(|source| self.file_error("read", &path, source))?;
        let Some(bytes) = bytes else { return Ok(None) };
        let damaged = |source| StateDirError::Damaged { path: path.clone(), source };
        let VersionHeader { version } = serde_json::from_slice(&bytes).map_err(damaged)?;
        if version > NODE_FILE_VERSION {
            return Err(StateDirError::TooNew { path, version });
        }
        serde_json::from_slice(&bytes).map(Some).map_err(damaged)
    }

    /// Writes `node.json`. `init` and `join` do this last, so the file marks a complete node.
    ///
    /// # Errors
    /// [`StateDirError::File`] if it cannot be written.
    pub fn save_node(&self, file: &NodeFile) -> Result<(), StateDirError> {
        let path = self.node_file();
        let bytes = serde_json::to_vec_pretty(file)
            .map_err(|source| StateDirError::Damaged { path: path.clone(), source })?;
        durable::write(&path, &bytes).map_err(|source| self.file_error("write", &path, source))
    }

    /// Writes the daemon's address to the endpoint file.
    ///
    /// # Errors
    /// [`StateDirError::File`] if it cannot be written.
    pub fn save_endpoint(&self, address: &str) -> Result<(), StateDirError> {
        let path = self.0.join(gantry_client::ENDPOINT_FILE);
        durable::write(&path, format!("{address}\n").as_bytes())
            .map_err(|source| self.file_error("write", &path, source))
    }

    /// Locks the directory against other daemons until the returned lock is dropped.
    ///
    /// # Errors
    /// [`StateDirError::InUse`] if another process holds the lock.
    pub fn lock(&self) -> Result<durable::FileLock, StateDirError> {
        let path = self.0.join("lock");
        durable::FileLock::try_acquire(&path)
            .map_err(|source| self.file_error("lock", &path, source))?
            .ok_or_else(|| StateDirError::InUse { path: self.0.clone() })
    }

    /// Moves `node.json` aside, so that the directory belongs to no cluster. Idempotent.
    ///
    /// # Errors
    /// [`StateDirError::File`] if it cannot be moved.
    pub fn forget_node(&self, cluster: ClusterUuid) -> Result<(), StateDirError> {
        let from = self.node_file();
        let aside = self.create_archive_dir(cluster)?;
        if !from.exists() {
            return Ok(());
        }
        durable::rename(&from, &aside.join("node.json"))
            .map_err(|source| self.file_error("move aside", &from, source))
    }

    /// Removes all keys when the node leaves its cluster.
    ///
    /// # Errors
    /// [`StateDirError::Identity`] if a key cannot be removed.
    pub fn destroy_keys(&self) -> Result<(), StateDirError> {
        self.identity()?.destroy_keys().map_err(|error| self.identity_error(error))
    }

    /// Destroys the keys of a node whose daemon crashed while it was leaving its cluster.
    ///
    /// # Errors
    /// [`StateDirError::Identity`] if a key cannot be removed.
    pub fn finish_leaving(&self) -> Result<(), StateDirError> {
        let has_left = |name: &String| name.starts_with("left-");
        if !self.0.exists() || !self.list_entries()?.iter().any(has_left) {
            return Ok(());
        }
        // If another process holds the lock, it is joining a cluster, and the keys are new.
        let _lock = match self.lock() {
            Err(StateDirError::InUse { .. }) => return Ok(()),
            lock => lock?,
        };
        if self.load_node()?.is_none() { self.destroy_keys() } else { Ok(()) }
    }

    fn create_archive_dir(&self, cluster: ClusterUuid) -> Result<PathBuf, StateDirError> {
        let aside = self.0.join(format!("left-{cluster}"));
        durable::create_dir(&aside).map_err(|source| self.file_error("create", &aside, source))?;
        Ok(aside)
    }

    /// Moves the identity, log and other cluster state to `left-<cluster>` and returns that path.
    /// A new cluster can then start here, and a mistake can be undone by hand. Replaces what an
    /// earlier departure from the same cluster left there.
    ///
    /// # Errors
    /// [`StateDirError::File`] if a file cannot be moved.
    pub fn retire(&self, cluster: ClusterUuid) -> Result<PathBuf, StateDirError> {
        self.forget_node(cluster)?;
        let aside = self.create_archive_dir(cluster)?;
        let stays = |name: &str| {
            name.starts_with("left-")
                || ALLOWLIST_FILES.contains(&name)
                || ["run", "lock", gantry_client::SERVING_FILE].contains(&name)
        };
        for name in self.list_entries()?.into_iter().filter(|name| !stays(name)) {
            let from = self.0.join(&name);
            let to = aside.join(&name);
            if !from.exists() {
                continue;
            }
            if to.is_dir() {
                std::fs::remove_dir_all(&to)
                    .map_err(|source| self.file_error("remove", &to, source))?;
            }
            durable::rename(&from, &to)
                .map_err(|source| self.file_error("move aside", &from, source))?;
        }
        Ok(aside)
    }

    /// Moves the log of a former Raft member aside, replacing an earlier copy, and removes the
    /// cluster keys and the admin certificate. If there is no log, it only removes the keys.
    ///
    /// # Errors
    /// [`StateDirError::File`] or [`StateDirError::Identity`] if a file cannot be moved or removed.
    pub fn archive_log(&self) -> Result<(), StateDirError> {
        let log = self.log_dir();
        let aside = self.0.join("log.outdated");
        let identity = self.identity()?;
        if !identity.load_cluster_keys().is_ok_and(|keys| keys.is_empty()) {
            identity
                .save_cluster_keys(&BTreeMap::new())
                .map_err(|error| self.identity_error(error))?;
        }
        if !log.exists() {
            return Ok(());
        }
        if aside.exists() {
            std::fs::remove_dir_all(&aside)
                .map_err(|source| self.file_error("remove", &aside, source))?;
        }
        // Root may administer the cluster only on master candidates.
        identity.remove_credentials(Role::Admin).map_err(|error| self.identity_error(error))?;
        durable::rename(&log, &aside).map_err(|source| self.file_error("move aside", &log, source))
    }

    /// Moves the log aside if the cluster was recovered without it. Returns the updated `file`.
    ///
    /// # Errors
    /// [`StateDirError::File`] or [`StateDirError::Identity`] if a file cannot be changed.
    pub fn archive_outdated_log(&self, file: NodeFile) -> Result<NodeFile, StateDirError> {
        if !self.log_dir().join(OUTDATED_FILE).exists() {
            return Ok(file);
        }
        let file = NodeFile { log_in_use: false, ..file };
        self.save_node(&file)?;
        self.archive_log()?;
        Ok(file)
    }

    /// The intent journal.
    #[must_use]
    pub fn journal(&self) -> PathBuf {
        self.0.join(gantry_node::JOURNAL_FILE)
    }

    /// Removes an empty or damaged journal, so that a rejoining node gets a new one. A journal that
    /// cannot be opened for another reason is kept.
    ///
    /// # Errors
    /// [`StateDirError::File`] if it cannot be removed.
    pub fn remove_damaged_journal(&self) -> Result<(), StateDirError> {
        let journal = self.journal();
        let is_damaged = || Journal::open(&journal).is_err_and(|error| error.is_damage());
        if self.has_journal() && !is_damaged() {
            return Ok(());
        }
        durable::remove(&journal).map_err(|source| self.file_error("remove", &journal, source))
    }

    /// Moves the journal aside, because its master terms and job IDs are invalid in another
    /// cluster.
    ///
    /// # Errors
    /// [`StateDirError::File`] if it cannot be moved.
    pub fn archive_journal(&self, cluster: ClusterUuid) -> Result<(), StateDirError> {
        let from = self.journal();
        let to = self.create_archive_dir(cluster)?.join(gantry_node::JOURNAL_FILE);
        if !from.exists() {
            return Ok(());
        }
        durable::rename(&from, &to).map_err(|source| self.file_error("move aside", &from, source))
    }

    /// Whether there is a journal. A new one is renamed into place, so a valid one is never empty.
    #[must_use]
    pub fn has_journal(&self) -> bool {
        std::fs::metadata(self.journal()).is_ok_and(|file| file.len() > 0)
    }

    /// Whether there is a log.
    #[must_use]
    pub fn has_log(&self) -> bool {
        self.log_dir().join(LOG_FILE).exists()
    }

    /// Checks that a directory without `node.json` has no log that a new cluster would overwrite.
    ///
    /// # Errors
    /// [`StateDirError::Orphaned`] if there is a log.
    pub fn check_no_log(&self) -> Result<(), StateDirError> {
        if self.has_log() { Err(StateDirError::Orphaned { path: self.log_dir() }) } else { Ok(()) }
    }

    /// Moves the completed first log of a new cluster from the staging directory into place.
    ///
    /// # Errors
    /// [`StateDirError::File`] if it cannot be renamed.
    pub fn install_first_log(&self) -> Result<(), StateDirError> {
        let staging = self.staging_log_dir();
        durable::rename(&staging, &self.log_dir())
            .map_err(|source| self.file_error("rename", &staging, source))
    }

    /// The staging directory in which a recovery or a new cluster builds its log.
    #[must_use]
    pub fn staging_log_dir(&self) -> PathBuf {
        self.0.join("log.new")
    }

    /// Removes what an interrupted attempt has left in the staging directory.
    ///
    /// # Errors
    /// [`StateDirError::File`] if it cannot be removed.
    pub fn clear_staging_log(&self) -> Result<(), StateDirError> {
        let path = self.staging_log_dir();
        match std::fs::remove_dir_all(&path) {
            Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
                Err(self.file_error("remove", &path, source))
            }
            _ => Ok(()),
        }
    }

    /// Marks the staged log of a recovery as complete. From now on it will replace the old log,
    /// even after a crash.
    ///
    /// # Errors
    /// [`StateDirError::File`] if it cannot be renamed.
    pub fn commit_recovered_log(&self) -> Result<(), StateDirError> {
        let staging = self.staging_log_dir();
        let recovered = self.0.join(RECOVERED_LOG);
        durable::rename(&staging, &recovered)
            .map_err(|source| self.file_error("rename", &staging, source))
    }

    /// Replaces the old log with a recovered one, if there is one, and returns the old log's new
    /// path. Can be repeated after a crash.
    ///
    /// # Errors
    /// [`StateDirError::File`] if a directory cannot be moved.
    pub fn finish_recovery(&self) -> Result<Option<PathBuf>, StateDirError> {
        let recovered = self.0.join(RECOVERED_LOG);
        let log = self.log_dir();
        if !recovered.exists() {
            return Ok(None);
        }
        let taken = |number: &u32| self.0.join(format!("log-before-recovery-{number}")).exists();
        let number = (1..).find(|number| !taken(number)).unwrap_or(u32::MAX);
        let aside = self.0.join(format!("log-before-recovery-{number}"));
        if log.exists() {
            durable::rename(&log, &aside)
                .map_err(|source| self.file_error("move aside", &log, source))?;
        }
        durable::rename(&recovered, &log)
            .map_err(|source| self.file_error("rename", &recovered, source))?;
        Ok(Some(aside))
    }

    /// Whether `node.json` exists.
    #[must_use]
    pub fn has_node(&self) -> bool {
        self.node_file().exists()
    }

    /// The log of commands.
    #[must_use]
    pub fn command_log(&self) -> PathBuf {
        self.0.join("commands.log")
    }

    fn node_file(&self) -> PathBuf {
        self.0.join("node.json")
    }

    fn file_error(
        &self,
        action: &'static str,
        path: &Path,
        source: std::io::Error,
    ) -> StateDirError {
        StateDirError::File { action, path: path.to_owned(), source }
    }
}

#[cfg(test)]
mod tests;
