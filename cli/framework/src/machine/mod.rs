//! What commands need done on this machine, by whoever can: the daemon's wiring, given by the
//! binary.
//!
//! Commands are only clients. What makes or changes a state directory, runs a daemon or starts a
//! whole demo stands behind [`Machine`], so that this crate imports nothing that acts.

pub mod tools;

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

/// Port where daemons listen unless told otherwise: the one of Ganeti's node daemon, with UDP.
pub const DEFAULT_PORT: u16 = 1811;

/// `gantry daemon`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DaemonArgs {
    /// Its state.
    pub state_dir: PathBuf,
    /// Where to listen; `None` is the address of the node in its state directory.
    pub listen: Option<SocketAddr>,
    /// Where metrics are answered, if anywhere.
    pub metrics: Option<SocketAddr>,
    /// The group whose members may do everything through the daemon's socket.
    pub admin_group: String,
    /// The group whose members may look.
    pub reader_group: String,
    /// The group whose members may also look at serial consoles.
    pub console_group: String,
    /// How much more is logged than usual.
    pub debug: u8,
    /// Log lines as JSON.
    pub log_json: bool,
    /// The lowest level that is logged, where that was said.
    pub log_level: Option<&'static str>,
}

/// `gantry cluster init`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitArgs {
    /// Where the state of the first node is made; must not hold any.
    pub state_dir: PathBuf,
    /// Name of the cluster.
    pub cluster_name: ClusterName,
    /// Name of the first node; `None` is the host's name.
    pub node_name: Option<NodeName>,
    /// Where the first node listens and is reached, `host:port`; `None` is the address of the
    /// host's name, with [`DEFAULT_PORT`].
    pub address: Option<String>,
    /// Hypervisors in use; the first is the default.
    pub enabled_hypervisors: Vec<HypervisorKind>,
    /// Disk templates in use.
    pub enabled_disk_templates: Vec<DiskTemplate>,
    /// Directory of `file` disks; `None` is one in the state directory.
    pub file_storage_dir: Option<PathBuf>,
    /// Directory of `sharedfile` disks, the same on every node.
    pub shared_file_storage_dir: PathBuf,
    /// Parameters of interfaces that have none of their own.
    pub nicparams: NicOverrides,
    /// First three bytes of generated MAC addresses.
    pub mac_prefix: String,
    /// How many nodes should hold the log.
    pub candidate_pool_size: u32,
    /// Defaults of hypervisor parameters.
    pub hvparams: HypervisorDefaults,
    /// Defaults of backend parameters.
    pub beparams: BackendParams,
    /// What else an operator sets.
    pub settings: ClusterSettings,
    /// Address of the master; nothing said is that of the cluster's name, if it has one.
    pub master_ip: Option<MasterIpChoice>,
    /// What instances may be like.
    pub policy: InstancePolicy,
    /// Address of the first node to replicate disks over, where it is another one.
    pub secondary_ip: Option<IpAddr>,
}

/// What `gantry cluster init` made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Initialised {
    /// Id of the cluster.
    pub cluster: ClusterUuid,
    /// Name of the first node.
    pub node_name: NodeName,
    /// Where its daemon will listen.
    pub address: String,
    /// Where clients will reach the master, if there is such an address.
    pub master_ip: Option<IpAddr>,
    /// What interfaces of guests are connected to.
    pub link: String,
    /// Whether this machine has it.
    pub has_link: bool,
}

/// `gantry join`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinArgs {
    /// Where the state of this node is made; must not hold that of another one.
    pub state_dir: PathBuf,
    /// Where this node will listen and be reached, `host:port`; `None` is where it was reached
    /// before, or the address of the host's name, with [`DEFAULT_PORT`].
    pub address: Option<String>,
    /// The token, as `gantry node add` printed it.
    pub token: String,
}

/// What `gantry join` made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    /// The name of the cluster.
    pub cluster_name: ClusterName,
    /// Id of the cluster.
    pub cluster: ClusterUuid,
    /// Name of this node.
    pub node_name: NodeName,
    /// Where its daemon will listen.
    pub address: String,
}

/// What a stopped node has of its cluster's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptState {
    /// The cluster.
    pub cluster_name: ClusterName,
    /// This node.
    pub node_name: NodeName,
    /// The last entry of its log.
    pub last: Revision,
    /// The last entry that this node has acted on, by its journal; `None` if that is lost.
    pub known: Option<Revision>,
    /// When that was made.
    pub at: Timestamp,
    /// Names of the nodes that have voted then.
    pub voters: Vec<String>,
    /// How many nodes there are.
    pub n_nodes: usize,
    /// How many instances there are.
    pub n_instances: usize,
    /// How many jobs have not ended.
    pub n_unfinished: usize,
    /// Whether the node can open the cluster's secrets.
    pub has_cluster_key: bool,
}

/// `gantry state import`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportArgs {
    /// Where the state of this node is made; must not hold any.
    pub state_dir: PathBuf,
    /// The saved state.
    pub file: PathBuf,
    /// The file with the key of its secrets.
    pub cluster_key: PathBuf,
    /// Which of its nodes this machine is; `None` is the one with the host's name.
    pub node_name: Option<NodeName>,
    /// Where this node listens, if that is another address than before.
    pub address: Option<String>,
}

/// What `gantry state import` made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Imported {
    /// The cluster.
    pub cluster_name: ClusterName,
    /// This node.
    pub node_name: NodeName,
    /// Where its daemon will listen.
    pub address: String,
    /// The other nodes of the cluster.
    pub others: Vec<NodeName>,
}

/// `gantry demo`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DemoArgs {
    /// Where to put it; `None` is a temporary directory.
    pub directory: Option<PathBuf>,
    /// Leave it running at the end.
    pub keep: bool,
}

/// Which exit code a [`MachineError`] deserves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MachineErrorKind {
    /// It failed.
    Failed,
    /// What was given cannot be right.
    WrongInput,
    /// There is no cluster in the state directory.
    NotACluster,
    /// The state on disk is damaged.
    CorruptConfiguration,
    /// This machine cannot become a node as it is.
    NodeSetup,
}

/// What to do when scripts of operators do not allow something.
pub const HOOKS_HINT: &str = "repair the script, or remove it from that node; hooks do not run on \
                              offline nodes (`gantry node modify --offline yes NODE`)";

/// Why something could not be done on this machine.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct MachineError {
    /// Its kind.
    pub kind: MachineErrorKind,
    /// What was attempted, on what.
    pub message: String,
    /// Why it failed.
    #[source]
    pub source: Option<Box<dyn std::error::Error + Send + Sync>>,
    /// What to do next; may be none.
    pub hints: Vec<String>,
}

/// How a check of this machine came out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// As it should be.
    Ok,
    /// Something will not work, or not well.
    Warning,
    /// The daemon cannot do its work.
    Failed,
}

impl Verdict {
    /// The word for it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Failed => "failed",
        }
    }
}

/// What one check of this machine has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// What was looked at.
    pub check: &'static str,
    /// How it came out.
    pub verdict: Verdict,
    /// What there is.
    pub found: String,
    /// What to do, unless all is well.
    pub advice: Option<String>,
}

/// `gantry backup extract`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExtractArgs {
    /// With its secrets.
    pub repository: Repository,
    /// Whose backup is read.
    pub instance: InstanceName,
    /// `None` is the latest.
    pub id: Option<BackupId>,
    /// A device as the guest's Linux would name it; `None` means those that the guest mounts.
    pub file_system: Option<String>,
    /// What is wanted.
    pub what: Extraction,
}

/// What is taken from the file systems of a backup. Paths in the guest are absolute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Extraction {
    /// Their devices and types.
    FileSystems,
    /// What `ls -l` says.
    List {
        /// In the guest.
        path: String,
    },
    /// A file, or a directory as an archive.
    Copy {
        /// In the guest.
        path: String,
        /// A new file on this machine. It only appears when it is complete.
        to: PathBuf,
        /// Whether it is a directory.
        as_tar: bool,
    },
}

/// Does things on this machine.
pub trait Machine: crate::machine::tools::Tools + Send + Sync {
    /// Runs a node's daemon until it is told to stop.
    fn run_daemon(&self, args: DaemonArgs) -> BoxFuture<'_, Result<(), MachineError>>;

    /// Makes the state of the first node of a new cluster.
    fn init_cluster(&self, args: InitArgs) -> BoxFuture<'_, Result<Initialised, MachineError>>;

    /// Makes the state of a node that joins with a token.
    fn join(&self, args: JoinArgs) -> BoxFuture<'_, Result<Joined, MachineError>>;

    /// What a node whose daemon does not run has of the cluster's log.
    fn kept_state(&self, state_dir: PathBuf) -> BoxFuture<'_, Result<KeptState, MachineError>>;

    /// The same as a document that can be imported.
    fn read_state(&self, state_dir: PathBuf) -> BoxFuture<'_, Result<Vec<u8>, MachineError>>;

    /// Makes such a node the only one that votes. Gives where its old log was moved.
    fn recover_state(&self, state_dir: PathBuf) -> BoxFuture<'_, Result<PathBuf, MachineError>>;

    /// Makes the first node of a cluster out of a saved state.
    fn import_state(&self, args: ImportArgs) -> BoxFuture<'_, Result<Imported, MachineError>>;

    /// Looks at this machine as the place of a node, and tells what it finds, check by check.
    fn doctor<'a>(
        &'a self,
        state_dir: PathBuf,
        say: &'a mut (dyn FnMut(Finding) + Send),
    ) -> BoxFuture<'a, Result<(), MachineError>>;

    /// Reads from the file systems in a backup. Gives its id, and the lines of a listing.
    fn extract(
        &self,
        args: ExtractArgs,
    ) -> BoxFuture<'_, Result<(BackupId, Vec<String>), MachineError>>;

    /// The disks of this machine.
    fn disks(&self) -> BoxFuture<'_, Result<Vec<MachineDisk>, MachineError>>;

    /// Makes a volume group of disks, which are erased.
    fn create_volume_group(
        &self,
        name: String,
        disks: Vec<String>,
    ) -> BoxFuture<'_, Result<(), MachineError>>;

    /// The name of the node whose state this is; nothing where there is none, or it cannot be read
    /// by this user.
    fn node_name(&self, state_dir: &Path) -> Option<NodeName>;

    /// The text of the daemon's unit, if systemd runs this machine and the unit is installed.
    fn installed_unit(&self) -> Option<String>;

    /// Appends a line to the log of commands of a state directory (C223); `false` where there is no
    /// cluster in it.
    ///
    /// # Errors
    /// When this user may not write there, or the disk does not take it.
    fn log_command(&self, state_dir: &Path, line: &str) -> io::Result<bool>;

    /// Runs a cluster of three daemons through what an operator would do with it. It tells what
    /// happens through `say`, line by line.
    fn demo<'a>(
        &'a self,
        args: DemoArgs,
        say: &'a mut (dyn FnMut(&str) + Send),
    ) -> BoxFuture<'a, Result<(), MachineError>>;
}
