//! The node agent's configuration: everything that differs between real, simulated and test nodes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use gantry_host::watchdog::{MachineWatchdog, Watchdog};
use gantry_host::{CommandRunner, ImagePaths, Pool, RealRunner};
use gantry_hv::HypervisorRegistry;
use gantry_model::names::NodeName;
use gantry_storage::{Content, StorageRegistry};

use crate::failpoints::CrashPoints;
use crate::journal::Medium;
use crate::machine::master_address::{MachineAddress, MasterAddress};
use crate::machine::{Machine, ThisMachine};
use crate::membership::Membership;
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
