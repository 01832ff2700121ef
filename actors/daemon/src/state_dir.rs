//! The state directory of a node: everything that a daemon keeps, in one place.
//!
//! ```text
//! node.json        who this node is, where it listens, who the master was last
//! trust.pem, node.pem, admin.pem, reader.pem, endpoint.keys    (gantry_link::identity)
//! cluster.key      on full candidates: opens the secrets in the log
//! authority.pem    on the first node, until its first reign has sealed it into the log
//! endpoint         where the daemon listens; read by commands
//! socket/          the socket for commands on this machine
//! lock             held by the daemon while it runs
//! serving          locked while commands should wait for the socket
//! log/             the replicated log, on holders of it
//! log-*            logs that were put aside: of a node that held it once, or before a recovery
//! agent.redb       the intent journal
//! file-storage-paths   where image files may be made; written by the node's administrator
//! image-paths      where images and kernels of guests may be, if not in the usual directories
//! guest-programs   which programs may run guests (kvm_path), if not only the usual ones; written
//!                  by the node's administrator
//! commands.log     which commands were run on this machine, with commands.log.1 before it
//! run/             guests of the node; kept short: paths of sockets are limited
//! fake/            the world of the fake hypervisor and storage
//! ```

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use gantry_host::fs::durable;
use gantry_link::identity::{IdentityDir, IdentityError};
use gantry_model::config::trust::Distrust;
use gantry_model::ids::{ClusterUuid, NodeUuid};
use gantry_model::names::{ClusterName, NodeName};
use gantry_node::journal::Journal;
use gantry_storage::AllowedPaths;
use gantry_store::disk::OUTDATED_FILE;
use gantry_wire::Role;
use serde::{Deserialize, Serialize};

/// The newest form of `node.json` that this program knows.
const NODE_FILE_VERSION: u32 = 1;

/// The file of the log in its directory.
const LOG_FILE: &str = "raft.redb";

/// These lists stay when the node leaves its cluster.
const ADMINISTRATORS_FILES: [&str; 3] = ["file-storage-paths", "guest-programs", "image-paths"];

/// The whole log of a recovery, until it is in the place of the old one.
const RECOVERED_LOG: &str = "log.recovered";

/// What is wrong with a state directory.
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
    /// `node.json` is not what it should be.
    #[error("{} is damaged", path.display())]
    Damaged {
        path: PathBuf,
        /// What the decoder said.
        #[source]
        source: serde_json::Error,
    },
    /// Log or journal of a node that has lost its `node.json`.
    #[error(
        "{} belongs to a cluster, but node.json is missing beside it. Restore node.json from a \
         backup, or move the other files away if you do not need them",
        path.display()
    )]
    Orphaned { path: PathBuf },
    /// Written by a newer program.
    #[error("{} has format {version}, this program reads {NODE_FILE_VERSION}", path.display())]
    TooNew { path: PathBuf, version: u32 },
    /// Another daemon runs there.
    #[error("another daemon uses {}", path.display())]
    InUse { path: PathBuf },
    /// Others could lose it.
    #[error(
        "shared file storage directory {} is inside the state directory {}, which is moved aside \
         when the node leaves: choose one outside",
        path.display(),
        state_dir.display()
    )]
    NotShared { path: PathBuf, state_dir: PathBuf },
    /// The keys or certificates are not usable.
    #[error("identity in {}", path.display())]
    Identity {
        path: PathBuf,
        #[source]
        source: IdentityError,
    },
}

/// Who a node is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFile {
    /// Form of this file.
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
    /// Whether it holds the log.
    pub holds_log: bool,
    /// Whether it has had that log open while others could reach it. From then on it may have given
    /// its vote, and without its log it must not vote again. Outside of the log's directory, so
    /// that it is still there when that is gone.
    pub log_in_use: bool,
    /// Whether it has had its journal open, which from then on says what it has done.
    pub journal_in_use: bool,
    /// The master when this was written.
    pub master: NodeUuid,
    /// Where the master listens.
    pub master_address: String,
    /// Whom this node must not obey, as the master has told it.
    pub distrust: Distrust,
}

impl NodeFile {
    /// The form that is written.
    pub const VERSION: u32 = NODE_FILE_VERSION;
}

/// A state directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateDir(PathBuf);

/// What every form of `node.json` has.
#[derive(serde::Deserialize)]
struct Form {
    version: u32,
}

impl StateDir {
    /// Does not touch the disk.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    /// Where it is.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Directory of the replicated log.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.0.join("log")
    }

    /// That a directory which other nodes use too is not in this one, which goes aside when the
    /// node leaves its cluster.
    ///
    /// # Errors
    /// When it is.
    pub fn check_outside(&self, shared: &str) -> Result<(), StateDirError> {
        if shared.is_empty() || !Path::new(shared).starts_with(&self.0) {
            return Ok(());
        }
        Err(StateDirError::NotShared { path: shared.into(), state_dir: self.0.clone() })
    }

    /// Directory of guests.
    #[must_use]
    pub fn run(&self) -> PathBuf {
        self.0.join("run")
    }

    /// The list of directories where image files may be made.
    #[must_use]
    pub fn storage_paths(&self) -> PathBuf {
        self.0.join("file-storage-paths")
    }

    /// Adds the directories of the cluster to that list, for a node that joins or founds it. What
    /// the node's administrator has written there stays.
    ///
    /// # Errors
    /// When it cannot be read or written.
    pub fn write_storage_paths(&self, file: &NodeFile) -> Result<(), StateDirError> {
        let path = self.storage_paths();
        let written = match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            written => written.map_err(|source| self.failed("read", &path, source))?,
        };
        let directories = [file.file_storage_dir.as_str(), file.shared_file_storage_dir.as_str()];
        let text = AllowedPaths::text(&written, directories);
        durable::write(&path, text.as_bytes()).map_err(|source| self.failed("write", &path, source))
    }

    /// Directory of the fake world.
    #[must_use]
    pub fn fake(&self) -> PathBuf {
        self.0.join("fake")
    }

    /// The socket for commands on this machine.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.0.join(gantry_client::SOCKET_FILE)
    }

    /// Makes the directory of the socket. If others than the owner may talk to the daemon, they may
    /// pass through this one, too; everything else in it is closed to them.
    ///
    /// # Errors
    /// When it cannot be made, or permissions cannot be set.
    pub fn open_socket_dir(&self, is_shared: bool) -> Result<(), StateDirError> {
        use std::os::unix::fs::PermissionsExt;
        let set = |path: &Path, mode| {
            std::fs::set_permissions(path, PermissionsExt::from_mode(mode))
                .map_err(|source| self.failed("set the permissions of", path, source))
        };
        let dir = self.0.join("socket");
        durable::create_dir(&dir).map_err(|source| self.failed("create", &dir, source))?;
        if !is_shared {
            set(&dir, 0o700)?;
            return set(&self.0, 0o700);
        }
        for name in self.entries()? {
            let path = self.0.join(&name);
            let found = std::fs::symlink_metadata(&path)
                .map_err(|source| self.failed("examine", &path, source))?;
            let mode = found.permissions().mode() & 0o7777;
            if !found.is_symlink() && mode & 0o077 != 0 && path != dir {
                set(&path, mode & !0o077)?;
            }
        }
        set(&dir, 0o711)?;
        set(&self.0, 0o711)
    }

    fn entries(&self) -> Result<Vec<String>, StateDirError> {
        let read = |source| self.failed("read", &self.0, source);
        let listed = std::fs::read_dir(&self.0).map_err(read)?;
        let names = listed.map(|entry| {
            let entry = entry.map_err(read)?;
            Ok(entry.file_name().to_string_lossy().into_owned())
        });
        names.collect()
    }

    /// Makes the directory, mode 0700.
    ///
    /// # Errors
    /// When it cannot be made.
    pub fn create(&self) -> Result<(), StateDirError> {
        use std::os::unix::fs::DirBuilderExt;
        let mut builder = std::fs::DirBuilder::new();
        builder
            .recursive(true)
            .mode(0o700)
            .create(&self.0)
            .map_err(|source| self.failed("create", &self.0, source))
    }

    /// Keys and certificates.
    ///
    /// # Errors
    /// When the directory cannot be used.
    pub fn identity(&self) -> Result<IdentityDir, StateDirError> {
        IdentityDir::open(&self.0).map_err(|source| self.identity_error(source))
    }

    /// Says which directory an identity error is about.
    #[must_use]
    pub fn identity_error(&self, source: IdentityError) -> StateDirError {
        StateDirError::Identity { path: self.0.clone(), source }
    }

    /// Who this node is; `None` while it belongs to no cluster.
    ///
    /// # Errors
    /// When the file is there and cannot be understood.
    pub fn load_node(&self) -> Result<Option<NodeFile>, StateDirError> {
        let path = self.node_file();
        let bytes = durable::read(&path).map_err(|source| self.failed("read", &path, source))?;
        let Some(bytes) = bytes else { return Ok(None) };
        let damaged = |source| StateDirError::Damaged { path: path.clone(), source };
        let Form { version } = serde_json::from_slice(&bytes).map_err(damaged)?;
        if version > NODE_FILE_VERSION {
            return Err(StateDirError::TooNew { path, version });
        }
        serde_json::from_slice(&bytes).map(Some).map_err(damaged)
    }

    /// Writes who this node is. The last thing that initialising and joining do: a node whose file
    /// is there is whole.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn save_node(&self, file: &NodeFile) -> Result<(), StateDirError> {
        let path = self.node_file();
        let bytes = serde_json::to_vec_pretty(file)
            .map_err(|source| StateDirError::Damaged { path: path.clone(), source })?;
        durable::write(&path, &bytes).map_err(|source| self.failed("write", &path, source))
    }

    /// Writes where the daemon listens.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn save_endpoint(&self, address: &str) -> Result<(), StateDirError> {
        let path = self.0.join(gantry_client::ENDPOINT_FILE);
        durable::write(&path, format!("{address}\n").as_bytes())
            .map_err(|source| self.failed("write", &path, source))
    }

    /// Keeps another daemon out for as long as the lock lives.
    ///
    /// # Errors
    /// When another daemon has it.
    pub fn lock(&self) -> Result<durable::FileLock, StateDirError> {
        let path = self.0.join("lock");
        durable::FileLock::try_acquire(&path)
            .map_err(|source| self.failed("lock", &path, source))?
            .ok_or_else(|| StateDirError::InUse { path: self.0.clone() })
    }

    /// Moves `node.json` aside: from then on the directory belongs to no cluster. Done again, it
    /// changes nothing.
    ///
    /// # Errors
    /// When it cannot be moved.
    pub fn forget_node(&self, cluster: ClusterUuid) -> Result<(), StateDirError> {
        let from = self.node_file();
        let aside = self.aside(cluster)?;
        if !from.exists() {
            return Ok(());
        }
        durable::rename(&from, &aside.join("node.json"))
            .map_err(|source| self.failed("move aside", &from, source))
    }

    /// Removes every key of the cluster that the node leaves.
    ///
    /// # Errors
    /// When one cannot be removed.
    pub fn destroy_keys(&self) -> Result<(), StateDirError> {
        self.identity()?.destroy_keys().map_err(|error| self.identity_error(error))
    }

    /// Destroys the keys of a node whose daemon has died while it left its cluster.
    ///
    /// # Errors
    /// When one cannot be removed.
    pub fn end_leaving(&self) -> Result<(), StateDirError> {
        let has_left = |name: &String| name.starts_with("left-");
        if !self.0.exists() || !self.entries()?.iter().any(has_left) {
            return Ok(());
        }
        // Another process that holds the lock is joining a cluster here: the keys are new.
        let _lock = match self.lock() {
            Err(StateDirError::InUse { .. }) => return Ok(()),
            lock => lock?,
        };
        if self.load_node()?.is_none() { self.destroy_keys() } else { Ok(()) }
    }

    fn aside(&self, cluster: ClusterUuid) -> Result<PathBuf, StateDirError> {
        let aside = self.0.join(format!("left-{cluster}"));
        durable::create_dir(&aside).map_err(|source| self.failed("create", &aside, source))?;
        Ok(aside)
    }

    /// Forgets the cluster: the identity and the log are moved aside under the cluster's id, so
    /// that a mistake can be taken back by hand, and a new cluster can begin here. They take the
    /// place of what the node left there when it left the same cluster before.
    ///
    /// # Errors
    /// When a file cannot be moved.
    pub fn retire(&self, cluster: ClusterUuid) -> Result<PathBuf, StateDirError> {
        self.forget_node(cluster)?;
        let aside = self.aside(cluster)?;
        let stays = |name: &str| {
            name.starts_with("left-")
                || ADMINISTRATORS_FILES.contains(&name)
                || ["run", "lock", gantry_client::SERVING_FILE].contains(&name)
        };
        for name in self.entries()?.into_iter().filter(|name| !stays(name)) {
            let from = self.0.join(&name);
            let to = aside.join(&name);
            if !from.exists() {
                continue;
            }
            if to.is_dir() {
                std::fs::remove_dir_all(&to)
                    .map_err(|source| self.failed("remove", &to, source))?;
            }
            durable::rename(&from, &to)
                .map_err(|source| self.failed("move aside", &from, source))?;
        }
        Ok(aside)
    }

    /// Puts the log of a node aside that holds it no more, in the place of one that was put aside
    /// before, and removes its cluster keys. Nothing happens where there is none.
    ///
    /// # Errors
    /// When a file cannot be moved or removed.
    pub fn put_log_away(&self) -> Result<(), StateDirError> {
        let log = self.log();
        let aside = self.0.join("log-of-before");
        if !log.exists() {
            return Ok(());
        }
        if aside.exists() {
            std::fs::remove_dir_all(&aside)
                .map_err(|source| self.failed("remove", &aside, source))?;
        }
        let identity = self.identity()?;
        // Root of a node that is no candidate is no administrator of the cluster.
        identity.remove_credentials(Role::Admin).map_err(|error| self.identity_error(error))?;
        durable::rename(&log, &aside).map_err(|source| self.failed("move aside", &log, source))?;
        identity.save_cluster_keys(&BTreeMap::new()).map_err(|error| self.identity_error(error))
    }

    /// Puts the log aside if the cluster was recovered without it.
    ///
    /// # Errors
    /// When a file cannot be changed.
    pub fn without_outdated_log(&self, file: NodeFile) -> Result<NodeFile, StateDirError> {
        if !self.log().join(OUTDATED_FILE).exists() {
            return Ok(file);
        }
        let file = NodeFile { log_in_use: false, ..file };
        self.save_node(&file)?;
        self.put_log_away()?;
        Ok(file)
    }

    /// The intent journal.
    #[must_use]
    pub fn journal(&self) -> PathBuf {
        self.0.join(gantry_node::JOURNAL_FILE)
    }

    /// Removes a journal that was emptied or is damaged, so that a node which comes again gets a
    /// new one. One that cannot be opened for another reason stays.
    ///
    /// # Errors
    /// When it cannot be removed.
    pub fn remove_useless_journal(&self) -> Result<(), StateDirError> {
        let journal = self.journal();
        let is_damaged = || Journal::open(&journal).is_err_and(|error| error.is_damage());
        if self.has_journal() && !is_damaged() {
            return Ok(());
        }
        durable::remove(&journal).map_err(|source| self.failed("remove", &journal, source))
    }

    /// Moves the journal aside: its reigns and job numbers mean nothing in another cluster.
    ///
    /// # Errors
    /// When it cannot be moved.
    pub fn put_journal_away(&self, cluster: ClusterUuid) -> Result<(), StateDirError> {
        let from = self.journal();
        let to = self.aside(cluster)?.join(gantry_node::JOURNAL_FILE);
        if !from.exists() {
            return Ok(());
        }
        durable::rename(&from, &to).map_err(|source| self.failed("move aside", &from, source))
    }

    /// Whether there is a journal. It gets its name when it is made, so that none is empty.
    #[must_use]
    pub fn has_journal(&self) -> bool {
        std::fs::metadata(self.journal()).is_ok_and(|file| file.len() > 0)
    }

    /// Whether there is a log.
    #[must_use]
    pub fn has_log(&self) -> bool {
        self.log().join(LOG_FILE).exists()
    }

    /// That a directory without a node has no log either, which a new cluster would replace.
    ///
    /// # Errors
    /// When it has one.
    pub fn check_no_log(&self) -> Result<(), StateDirError> {
        if self.has_log() { Err(StateDirError::Orphaned { path: self.log() }) } else { Ok(()) }
    }

    /// The first log of a new cluster is whole.
    ///
    /// # Errors
    /// When it cannot be renamed.
    pub fn first_log_is_made(&self) -> Result<(), StateDirError> {
        let made = self.log_in_making();
        durable::rename(&made, &self.log()).map_err(|source| self.failed("rename", &made, source))
    }

    /// Where the log of a recovery is made, and the first one of a cluster.
    #[must_use]
    pub fn log_in_making(&self) -> PathBuf {
        self.0.join("log.new")
    }

    /// Removes what is left there by an attempt that did not come to its end.
    ///
    /// # Errors
    /// When it cannot be removed.
    pub fn clear_log_in_making(&self) -> Result<(), StateDirError> {
        let path = self.log_in_making();
        match std::fs::remove_dir_all(&path) {
            Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
                Err(self.failed("remove", &path, source))
            }
            _ => Ok(()),
        }
    }

    /// The log of a recovery is whole: from here on it takes the place of the old one, whatever
    /// happens.
    ///
    /// # Errors
    /// When it cannot be renamed.
    pub fn log_is_made(&self) -> Result<(), StateDirError> {
        let made = self.log_in_making();
        let whole = self.0.join(RECOVERED_LOG);
        durable::rename(&made, &whole).map_err(|source| self.failed("rename", &made, source))
    }

    /// Puts the log of a recovery in the place of the old one, if there is one; gives where the old
    /// one is. Done again after a crash it ends what was begun.
    ///
    /// # Errors
    /// When a directory cannot be moved.
    pub fn finish_recovery(&self) -> Result<Option<PathBuf>, StateDirError> {
        let recovered = self.0.join(RECOVERED_LOG);
        let log = self.log();
        if !recovered.exists() {
            return Ok(None);
        }
        let taken = |number: &u32| self.0.join(format!("log-before-recovery-{number}")).exists();
        let number = (1..).find(|number| !taken(number)).unwrap_or(u32::MAX);
        let aside = self.0.join(format!("log-before-recovery-{number}"));
        if log.exists() {
            durable::rename(&log, &aside)
                .map_err(|source| self.failed("move aside", &log, source))?;
        }
        durable::rename(&recovered, &log)
            .map_err(|source| self.failed("rename", &recovered, source))?;
        Ok(Some(aside))
    }

    /// Whether it is that of a node.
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

    fn failed(&self, action: &'static str, path: &Path, source: std::io::Error) -> StateDirError {
        StateDirError::File { action, path: path.to_owned(), source }
    }
}

#[cfg(test)]
mod tests;
