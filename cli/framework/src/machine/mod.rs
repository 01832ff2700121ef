//! The interface to operations on the local machine, which the `gantry` binary implements.
//!
//! Commands are only clients. Everything that creates or changes a state directory, runs a daemon
//! or starts a demo is behind [`Machine`], so this crate does not depend on the daemon's crates.

pub mod tools;
pub mod workstation;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use futures_util::future::BoxFuture;
use gantry_model::config::backups::{BackupId, Repository};
use gantry_model::config::{
    ClusterSettings, DiskTemplate, InstancePolicy, MasterIpChoice, NicOverrides,
};
use gantry_model::ids::{ClusterUuid, Revision};
use gantry_model::names::{ClusterName, InstanceName, NodeName};
use gantry_model::params::{BackendParams, HypervisorDefaults, HypervisorKind};
use gantry_model::storage_units::MachineDisk;
use gantry_model::units::Timestamp;

/// The daemon's default port, for UDP and TCP. Ganeti's node daemon has the same one.
pub const DEFAULT_PORT: u16 = 1811;

/// Arguments of `gantry daemon`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DaemonArgs {
    pub state_dir: PathBuf,
    /// The address to listen on. `None` uses the node's address from the state directory.
    pub listen: Option<SocketAddr>,
    /// The address to serve metrics on, if any.
    pub metrics: Option<SocketAddr>,
    /// The Unix group with full access to the daemon's socket.
    pub admin_group: String,
    /// The Unix group with read-only access.
    pub reader_group: String,
    /// The Unix group that may also read serial consoles.
    pub console_group: String,
    /// How many times `--debug` was given.
    pub debug: u8,
    /// Whether to log in JSON.
    pub log_json: bool,
    /// The minimum log level, if one was given.
    pub log_level: Option<&'static str>,
}

/// Arguments of `gantry cluster init`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitArgs {
    /// The first node's state directory. It must not contain any state yet.
    pub state_dir: PathBuf,
    pub cluster_name: ClusterName,
    /// The first node's name. `None` uses the host name.
    pub node_name: Option<NodeName>,
    /// The first node's `host:port`. `None` uses the address of the host name and [`DEFAULT_PORT`].
    pub address: Option<String>,
    /// The enabled hypervisors. The first entry is the default.
    pub enabled_hypervisors: Vec<HypervisorKind>,
    pub enabled_disk_templates: Vec<DiskTemplate>,
    /// The directory for `file` disks. `None` uses a subdirectory of the state directory.
    pub file_storage_dir: Option<PathBuf>,
    /// Directory of `sharedfile` disks, the same on every node.
    pub shared_file_storage_dir: PathBuf,
    /// Default NIC parameters.
    pub nicparams: NicOverrides,
    /// First three bytes of generated MAC addresses.
    pub mac_prefix: String,
    /// The target number of master candidates, which are the Raft members.
    pub candidate_pool_size: u32,
    /// Default hypervisor parameters.
    pub hvparams: HypervisorDefaults,
    /// Default backend parameters.
    pub beparams: BackendParams,
    /// All other cluster settings.
    pub settings: ClusterSettings,
    /// The master IP. `None` uses the address that the cluster name resolves to, if any.
    pub master_ip: Option<MasterIpChoice>,
    /// The instance policy.
    pub policy: InstancePolicy,
    /// The first node's address for disk replication, if it differs from the primary address.
    pub secondary_ip: Option<IpAddr>,
}

/// The result of `gantry cluster init`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitSummary {
    pub cluster: ClusterUuid,
    /// The first node's name.
    pub node_name: NodeName,
    /// The address that the node's daemon will listen on.
    pub address: String,
    /// The master IP, if the cluster has one.
    pub master_ip: Option<IpAddr>,
    /// The default link for guest NICs, usually a bridge.
    pub link: String,
    /// Whether `link` exists on this machine.
    pub has_link: bool,
}

/// Arguments of `gantry join`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinArgs {
    /// This node's state directory. It must not contain another node's state.
    pub state_dir: PathBuf,
    /// This node's `host:port`. `None` uses its previous address, or else the address of the host
    /// name and [`DEFAULT_PORT`].
    pub address: Option<String>,
    /// The token, as `gantry node add` printed it.
    pub token: String,
}

/// The result of `gantry join`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinSummary {
    pub cluster_name: ClusterName,
    pub cluster: ClusterUuid,
    pub node_name: NodeName,
    /// The address that the node's daemon will listen on.
    pub address: String,
}

/// A summary of the Raft log that a stopped node has on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalLogSummary {
    pub cluster_name: ClusterName,
    pub node_name: NodeName,
    /// The revision of the last log entry.
    pub last_revision: Revision,
    /// The last revision that this node acted on, according to its journal. `None` if the journal
    /// is lost.
    pub journal_revision: Option<Revision>,
    /// The time of the last log entry.
    pub last_entry_time: Timestamp,
    /// The names of the Raft voters as of that entry.
    pub voters: Vec<String>,
    pub n_nodes: usize,
    pub n_instances: usize,
    /// The number of unfinished jobs.
    pub n_unfinished: usize,
    /// Whether the node has the key that decrypts the cluster's secrets.
    pub has_cluster_key: bool,
}

/// Arguments of `gantry state import`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportArgs {
    /// This node's state directory. It must not contain any state yet.
    pub state_dir: PathBuf,
    /// The file that `gantry state export` wrote.
    pub file: PathBuf,
    /// The file with the key that decrypts the exported secrets.
    pub cluster_key: PathBuf,
    /// The node that this machine becomes. `None` selects it by the host name.
    pub node_name: Option<NodeName>,
    /// The node's new address, if it has changed.
    pub address: Option<String>,
}

/// The result of `gantry state import`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportSummary {
    pub cluster_name: ClusterName,
    pub node_name: NodeName,
    /// The address that the node's daemon will listen on.
    pub address: String,
    /// The other nodes of the cluster.
    pub other_nodes: Vec<NodeName>,
}

/// Arguments of `gantry demo`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DemoArgs {
    /// The directory for the demo cluster. `None` uses a temporary directory.
    pub directory: Option<PathBuf>,
    /// Whether to leave the cluster running at the end.
    pub keep: bool,
    /// Whether to do without Linux rather than download it.
    pub offline: bool,
}

/// The category of a [`MachineError`], which determines the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MachineErrorKind {
    /// Any other failure.
    Failed,
    /// The arguments are invalid.
    WrongInput,
    /// There is no cluster in the state directory.
    NotACluster,
    /// The state on disk is damaged.
    CorruptConfiguration,
    /// This machine does not meet the requirements for a node.
    NodeSetup,
}

/// The hint for an operation that a hook script denied.
pub const HOOKS_HINT: &str = "repair the script, or remove it from that node; hooks do not run on \
                              offline nodes (`gantry node modify --offline yes NODE`)";

/// An error from an operation on the local machine.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct MachineError {
    pub kind: MachineErrorKind,
    /// The failed operation and its object.
    pub message: String,
    #[source]
    pub source: Option<Box<dyn std::error::Error + Send + Sync>>,
    /// Suggestions for what to do next. May be empty.
    pub hints: Vec<String>,
}

/// The severity of a `gantry doctor` finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The check passed.
    Ok,
    /// Some feature will not work, or not well.
    Warning,
    /// The daemon cannot work.
    Failed,
}

impl Verdict {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Failed => "failed",
        }
    }
}

/// The result of one `gantry doctor` check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The name of the check, such as `qemu`.
    pub check: &'static str,
    pub verdict: Verdict,
    /// What the check found.
    pub detail: String,
    /// How to fix the problem, if there is one.
    pub advice: Option<String>,
}

/// Arguments of `gantry backup extract`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExtractArgs {
    /// The backup repository, including its secrets.
    pub repository: Repository,
    pub instance: InstanceName,
    /// `None` selects the latest backup.
    pub id: Option<BackupId>,
    /// A device name as the guest's Linux would show it. `None` uses the file systems that the
    /// guest mounts.
    pub file_system: Option<String>,
    pub extraction: Extraction,
}

/// What to read from the file systems in a backup. Guest paths are absolute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Extraction {
    /// List the devices and their file system types.
    FileSystems,
    /// List a path as `ls -l` does.
    List {
        /// The path in the guest.
        path: String,
    },
    /// Copy a file, or a directory as a tar archive.
    Copy {
        /// The path in the guest.
        path: String,
        /// A new file on this machine. It appears only once it is complete.
        to: PathBuf,
        /// Whether `path` is a directory.
        as_tar: bool,
    },
}

/// Operations on the local machine.
pub trait Machine: tools::Tools + workstation::Workstation + Send + Sync {
    /// Runs the node daemon until it is told to stop.
    fn run_daemon(&self, args: DaemonArgs) -> BoxFuture<'_, Result<(), MachineError>>;

    /// Creates the state directory of the first node of a new cluster.
    fn init_cluster(&self, args: InitArgs) -> BoxFuture<'_, Result<InitSummary, MachineError>>;

    /// Joins a cluster with a token and creates this node's state directory.
    fn join(&self, args: JoinArgs) -> BoxFuture<'_, Result<JoinSummary, MachineError>>;

    /// Summarizes the Raft log of a node whose daemon is stopped.
    fn summarize_log(
        &self,
        state_dir: PathBuf,
    ) -> BoxFuture<'_, Result<LocalLogSummary, MachineError>>;

    /// Exports the cluster state from a stopped node's Raft log, in the format that
    /// [`Self::import_state`] reads.
    fn read_state(&self, state_dir: PathBuf) -> BoxFuture<'_, Result<Vec<u8>, MachineError>>;

    /// Makes a stopped node the only Raft voter. Returns the path that its old log was moved to.
    fn recover_state(&self, state_dir: PathBuf) -> BoxFuture<'_, Result<PathBuf, MachineError>>;

    /// Creates the first node of a cluster from an exported state.
    fn import_state(&self, args: ImportArgs) -> BoxFuture<'_, Result<ImportSummary, MachineError>>;

    /// Checks whether this machine can serve as a node, and calls `report` for each check.
    fn run_doctor<'a>(
        &'a self,
        state_dir: PathBuf,
        report: &'a mut (dyn FnMut(Finding) + Send),
    ) -> BoxFuture<'a, Result<(), MachineError>>;

    /// Reads from the file systems in a backup. Returns the backup's ID and the lines of any
    /// listing.
    fn extract(
        &self,
        args: ExtractArgs,
    ) -> BoxFuture<'_, Result<(BackupId, Vec<String>), MachineError>>;

    /// Lists the block devices of this machine.
    fn list_disks(&self) -> BoxFuture<'_, Result<Vec<MachineDisk>, MachineError>>;

    /// Creates an LVM volume group on `disks` and erases them.
    fn create_volume_group(
        &self,
        name: String,
        disks: Vec<String>,
    ) -> BoxFuture<'_, Result<(), MachineError>>;

    /// The name of the node that owns `state_dir`. `None` if the directory has no state or this
    /// user cannot read it.
    fn node_name(&self, state_dir: &Path) -> Option<NodeName>;

    /// The content of the daemon's systemd unit, if this machine runs systemd and the unit is
    /// installed.
    fn read_installed_unit(&self) -> Option<String>;

    /// Appends a line to the command log in `state_dir`. Returns `false` if the directory contains
    /// no cluster.
    ///
    /// # Errors
    /// If this user lacks write access or the write fails.
    fn log_command(&self, state_dir: &Path, line: &str) -> io::Result<bool>;

    /// Starts a cluster of three daemons and runs typical operations on it. Calls `print` for each
    /// line of progress.
    fn run_demo<'a>(
        &'a self,
        args: DemoArgs,
        print: &'a mut (dyn FnMut(&str) + Send),
    ) -> BoxFuture<'a, Result<(), MachineError>>;
}
