//! What the node side is given: everything that differs between a real, a simulated and a tested
//! node.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::{CommandRunner, ImagePaths, Pool, RealRunner};
use gantry_hv::HypervisorRegistry;
use gantry_model::errors::Fault;
use gantry_model::messages::{FollowMaster, LogHeld};
use gantry_model::names::NodeName;
use gantry_model::units::Timestamp;
use gantry_storage::{Content, StorageRegistry};

use crate::failpoints::CrashPoints;
use crate::journal::Medium;
use crate::machine::{Machine, ThisMachine};
use crate::master_ip::{MachineAddress, MasterAddress};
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
