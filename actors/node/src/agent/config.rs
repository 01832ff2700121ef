//! The node agent's configuration: everything that differs between real, simulated and test nodes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::watchdog::{MachineWatchdog, Watchdog};
use gantry_host::{CommandRunner, ImagePaths, Pool, RealRunner};
use gantry_hv::HypervisorRegistry;
use gantry_model::errors::Fault;
use gantry_model::messages::{FollowMaster, MembershipStatus};
use gantry_model::names::NodeName;
use gantry_model::units::Timestamp;
use gantry_storage::{Content, StorageRegistry};

use crate::failpoints::CrashPoints;
use crate::journal::Medium;
use crate::machine::{Machine, ThisMachine};
use crate::master_ip::address::{MachineAddress, MasterAddress};
use crate::scripts::{ScriptDirectories, Scripts};

/// Name of the journal in the state directory.
pub const JOURNAL_FILE: &str = "agent.redb";

/// The settings and backends of a node agent.
#[derive(Clone)]
pub struct NodeConfig {
    /// The node's name, for messages.
    pub name: NodeName,
    /// Where the intent journal is stored.
    pub journal: Medium,
    /// The hypervisors that are enabled on this node.
    pub hypervisors: HypervisorRegistry,
    /// The storage backends that are enabled on this node.
    pub storage: StorageRegistry,
    pub machine: Arc<dyn Machine>,
    pub watchdog: Arc<dyn Watchdog>,
    pub membership: Arc<dyn Membership>,
    /// Runs external programs.
    pub programs: Arc<dyn CommandRunner>,
    /// Whether images may be downloaded. False for simulated nodes, which have no real network.
    pub can_download: bool,
    /// Adds and removes the master IP on this machine.
    pub master_address: Arc<dyn MasterAddress>,
    /// The scripts that operators have installed.
    pub scripts: Arc<dyn Scripts>,
    /// The node's state directory. Hook scripts get it as `GANETI_DATA_DIR`.
    pub state_dir: PathBuf,
    pub content: Content,
    /// Where the agent crashes on purpose, for tests.
    pub crash_points: CrashPoints,
}

impl NodeConfig {
    /// Configures a real node on this machine, with its journal in `state_dir`.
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
            watchdog: Arc::new(MachineWatchdog::new(state_dir)),
            membership,
            programs: Arc::new(RealRunner),
            can_download: true,
            master_address: Arc::new(MachineAddress::default()),
            scripts: Arc::new(ScriptDirectories::for_state_dir(state_dir)),
            state_dir: state_dir.to_owned(),
            content: Content::new(Arc::new(Pool), ImagePaths::for_node(state_dir)),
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
    /// Durably deletes the node's identity. Idempotent.
    fn forget(&self) -> BoxFuture<'_, Result<(), Fault>>;

    /// Checks on disk whether the identity has been deleted.
    fn is_forgotten(&self) -> BoxFuture<'_, Result<bool, Fault>>;

    /// Durably replaces the trusted certificate authorities with `bundle` (PEM). Idempotent.
    fn trust<'a>(&'a self, bundle: &'a str) -> BoxFuture<'a, Result<(), Fault>>;

    /// Creates new keys, has the cluster certify them, stores them and starts using them. This
    /// covers the node's own key, and the operator and reader keys if this node has them.
    fn renew_certificate(&self) -> BoxFuture<'_, Result<(), Fault>>;

    /// Checks on disk whether the CA `authority` signed the stored certificates, no earlier than
    /// `issued_from`.
    fn is_renewed<'a>(
        &'a self,
        authority: &'a str,
        issued_from: Timestamp,
    ) -> BoxFuture<'a, Result<bool, Fault>>;

    /// Reads the earliest expiry of the stored certificates from disk; `None` if there are none.
    fn read_expiry(&self) -> BoxFuture<'_, Result<Option<Timestamp>, Fault>> {
        Box::pin(async { Ok(None) })
    }

    /// Durably records the master and the nodes that must no longer be obeyed, and makes this node
    /// a Raft member or not, as ordered. That takes a matching certificate, and continues after
    /// the reply. Idempotent; returns how far the change has come.
    fn follow_master(&self, order: FollowMaster) -> BoxFuture<'_, Result<MembershipStatus, Fault>>;

    /// Asks the daemon to stop the node, join the cluster that issued the token, and start the node
    /// again. Returns before that has happened.
    ///
    /// # Errors
    /// Fails if the token is not valid, and with `WrongState` if no daemon can restart this node.
    fn move_to(&self, _token: &str) -> Result<(), Fault> {
        let code = gantry_model::errors::FaultCode::WrongState;
        Err(Fault::new(code, "this node has no daemon that could join another cluster"))
    }

    /// Tells the daemon to stop, once the node has left the cluster and the caller has its answer.
    fn on_left(&self);
}
