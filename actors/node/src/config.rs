//! What the node side is given: everything that differs between a real, a simulated and a tested
//! node.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::{
    CommandRunner, ImagePaths, NodeResources, Pool, RealRunner, ResourceError,
    occupied_memory_bytes,
};
use gantry_hv::HypervisorRegistry;
use gantry_model::config::MasterIp;
use gantry_model::errors::Fault;
use gantry_model::messages::{FollowMaster, LogHeld};
use gantry_model::names::NodeName;
use gantry_model::units::Timestamp;
use gantry_model::verify::{Checkup, Problem};
use gantry_storage::{Content, StorageRegistry};

use crate::failpoints::CrashPoints;
use crate::journal::Medium;
use crate::master_ip::MachineAddress;
use crate::scripts::{ScriptDirectories, Scripts};

/// Name of the journal in the state directory.
pub const JOURNAL_FILE: &str = "agent.redb";

/// What the node side works with.
#[derive(Clone)]
pub struct NodeConfig {
    /// The node's name, for people.
    pub name: NodeName,
    /// Where the intent journal is.
    pub journal: Medium,
    /// The hypervisors that are set up here.
    pub hypervisors: HypervisorRegistry,
    /// The storages that are set up here.
    pub storage: StorageRegistry,
    pub machine: Arc<dyn Machine>,
    /// The node's membership in the cluster.
    pub membership: Arc<dyn Membership>,
    /// What runs programs of the site.
    pub programs: Arc<dyn CommandRunner>,
    /// The address of the master on this machine.
    pub master_address: Arc<dyn MasterAddress>,
    /// The scripts that operators have put there.
    pub scripts: Arc<dyn Scripts>,
    /// The directory that scripts are told of.
    pub state_dir: PathBuf,
    pub content: Content,
    /// Where to die, for tests.
    pub crash_points: CrashPoints,
}

impl NodeConfig {
    /// A node on this machine, with its journal in `state_dir`.
    #[must_use]
    pub fn new(
        name: NodeName,
        state_dir: &Path,
        hypervisors: HypervisorRegistry,
        storage: StorageRegistry,
        membership: Arc<dyn Membership>,
    ) -> Self {
        Self {
            name,
            journal: Medium::File(state_dir.join(JOURNAL_FILE)),
            hypervisors,
            storage,
            machine: Arc::new(ThisMachine),
            membership,
            programs: Arc::new(RealRunner),
            master_address: Arc::new(MachineAddress::default()),
            scripts: Arc::new(ScriptDirectories::of(state_dir)),
            state_dir: state_dir.to_owned(),
            content: Content::new(Arc::new(Pool), ImagePaths::of_node(state_dir)),
            crash_points: CrashPoints::none(),
        }
    }
}

impl std::fmt::Debug for NodeConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeConfig")
            .field("name", &self.name)
            .field("journal", &self.journal)
            .field("crash_points", &self.crash_points)
            .finish_non_exhaustive()
    }
}

/// Measures a machine. Called on a blocking thread.
pub trait Machine: Send + Sync + 'static {
    /// Its resources now.
    ///
    /// # Errors
    /// When the machine does not say.
    fn measure(&self) -> Result<NodeResources, ResourceError>;

    /// Memory that a process occupies; none if it has ended.
    fn occupied_bytes(&self, pid: u32) -> Option<u64>;

    /// Whether a kernel counts what it uses; false if it is not a real one.
    fn has_meters(&self) -> bool {
        false
    }

    /// The file that resets the machine at once when `b` is written to it.
    ///
    /// # Errors
    /// When it cannot be opened, or the machine is not a real one.
    fn reset_switch(&self) -> std::io::Result<std::fs::File> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    /// What it lacks of the bridges, addresses and programs in a checkup, or for the daemon itself.
    /// A machine that is not a real one lacks nothing.
    fn problems(&self, _checkup: &Checkup, _state_dir: &Path) -> Vec<Problem> {
        Vec::new()
    }
}

/// The machine that this runs on.
#[derive(Clone, Copy, Debug, Default)]
pub struct ThisMachine;

impl Machine for ThisMachine {
    fn measure(&self) -> Result<NodeResources, ResourceError> {
        NodeResources::measure()
    }

    fn occupied_bytes(&self, pid: u32) -> Option<u64> {
        occupied_memory_bytes(pid)
    }

    fn has_meters(&self) -> bool {
        true
    }

    fn reset_switch(&self) -> std::io::Result<std::fs::File> {
        std::fs::OpenOptions::new().write(true).open("/proc/sysrq-trigger")
    }

    fn problems(&self, checkup: &Checkup, state_dir: &Path) -> Vec<Problem> {
        crate::health_check::machine::problems(checkup, state_dir)
    }
}

/// A machine of fixed size, for simulations.
#[derive(Clone, Copy, Debug)]
pub struct FixedMachine(pub NodeResources);

impl Machine for FixedMachine {
    fn measure(&self) -> Result<NodeResources, ResourceError> {
        Ok(self.0)
    }

    /// Its guests are records.
    fn occupied_bytes(&self, _: u32) -> Option<u64> {
        None
    }
}

/// Puts the address of the master on this machine, and takes it off. One thing at a time, each of
/// which may be done again.
pub trait MasterAddress: Send + Sync + 'static {
    /// The machine gets it, and its neighbours are told. Where that is possible it goes by itself
    /// after `term`: nobody may be left to take it off.
    fn take<'a>(
        &'a self,
        address: &'a MasterIp,
        term: Duration,
    ) -> BoxFuture<'a, Result<(), Fault>>;

    /// The machine has it for `term` from now on. `announce` tells the neighbours again.
    fn keep<'a>(
        &'a self,
        address: &'a MasterIp,
        term: Duration,
        announce: bool,
    ) -> BoxFuture<'a, Result<(), Fault>>;

    /// The machine does not have it.
    fn release<'a>(&'a self, address: &'a MasterIp) -> BoxFuture<'a, Result<(), Fault>>;
}

/// The node's membership in the cluster: its keys and certificates, and its daemon. Implemented by
/// the daemon.
pub trait Membership: Send + Sync + 'static {
    /// Forgets the node's identity, durably. Done again, it changes nothing.
    fn forget(&self) -> BoxFuture<'_, Result<(), Fault>>;

    /// Whether the identity is forgotten, asked of the disk.
    fn is_forgotten(&self) -> BoxFuture<'_, Result<bool, Fault>>;

    /// Believes exactly these authorities (PEM) from now on, durably. Done again, it changes
    /// nothing.
    fn trust<'a>(&'a self, bundle: &'a str) -> BoxFuture<'a, Result<(), Fault>>;

    /// Has new keys certified by the cluster, stores them and uses them from now on: the node's
    /// own, and those of operator and reader where they are kept here.
    fn renew_certificate(&self) -> BoxFuture<'_, Result<(), Fault>>;

    /// Whether the stored certificates were signed by that authority, not before that time; asked
    /// of the disk.
    fn is_renewed<'a>(
        &'a self,
        authority: &'a str,
        issued_from: Timestamp,
    ) -> BoxFuture<'a, Result<bool, Fault>>;

    /// When the first of the stored certificates expires, asked of the disk; nothing without any.
    fn expiry(&self) -> BoxFuture<'_, Result<Option<Timestamp>, Fault>> {
        Box::pin(async { Ok(None) })
    }

    /// Knows this master and whom not to obey from now on, durably, and holds the log or does not:
    /// with the certificate that goes with it, and by restarting the daemon's actors. Done again,
    /// it changes nothing, and says how far it has come.
    fn follow_master(&self, order: FollowMaster) -> BoxFuture<'_, Result<LogHeld, Fault>>;

    /// Stops the node in a moment, joins the cluster of this token, and starts it again.
    ///
    /// # Errors
    /// When it is no token, or nothing can restart this node.
    fn move_to(&self, _token: &str) -> Result<(), Fault> {
        let code = gantry_model::errors::FaultCode::WrongState;
        Err(Fault::new(code, "this node has no daemon that could join another cluster"))
    }

    /// The node has left, and whoever asked for it has been answered: the daemon is to stop.
    fn left(&self);
}
