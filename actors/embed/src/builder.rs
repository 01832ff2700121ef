//! Describes an embedded cluster, and creates or reopens it.
//!
//! ```text
//! node1/, node2/, ...   the state directory of each node
//! disks/, shared/       the disks of the templates `file` and `sharedfile`
//! fake/                 the guests and disks of the fake backends
//! ```

use std::net::{Ipv4Addr, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use gantry_client::Client;
use gantry_daemon::{
    DaemonError, InitOptions, NodeOptions, ProviderContext, ProviderSet, RunningNode, StateDir,
    init, join,
};
use gantry_host::ImagePaths;
use gantry_host::fs::durable;
use gantry_hv::Hypervisor;
use gantry_link::identity::JoinToken;
use gantry_model::config::{ClusterSettings, DiskTemplate, InstancePolicy, NicParams};
use gantry_model::messages::TokenIssue;
use gantry_model::names::{ClusterName, NodeName};
use gantry_model::params::{BackendParams, HypervisorDefaults, HypervisorKind};
use gantry_model::query::{Cell, Resource};
use gantry_model::units::Millis;
use gantry_storage::Storage;
use gantry_wire::ErrorChain;
use tokio::time::Instant;

use crate::cluster::EmbeddedCluster;
use crate::nodes::{EmbeddedNode, NodeTasks, StartHook};

/// The maximum number of nodes in one process. Each has its own threads and open files, so more
/// would exceed the usual limits of a process.
pub const NODES_MAX: u16 = 16;

/// The default memory of a guest in MiB. It is small because all nodes share this machine.
const GUEST_MEMORY_MIB: u32 = 128;

/// How long a join token is valid. It is used at once, but the join waits for running jobs.
const TOKEN_VALIDITY: Millis = Millis(5 * 60_000);

/// How long started nodes may take to report to the master. A lower value fails on a busy machine.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);
const REPORT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The description of an [`EmbeddedCluster`].
///
/// By default the cluster has one node, the fake hypervisor, and the disk templates `file`,
/// `sharedfile`, `diskless`, `fake` and `fake-mirrored`. The cluster's settings are only used when
/// it is created; afterwards, the opcode `ClusterSetParams` changes them. Providers and hooks
/// are not stored, and must be given at every start.
#[must_use]
pub struct ClusterBuilder {
    directory: PathBuf,
    n_nodes: u16,
    first_port: Option<u16>,
    image_directory: Option<PathBuf>,
    settings: InitOptions,
    providers: ProviderSet,
    on_start: StartHook,
}

impl ClusterBuilder {
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            n_nodes: 1,
            first_port: None,
            image_directory: None,
            settings: default_settings(),
            providers: ProviderSet::default(),
            on_start: Arc::new(|_: &RunningNode| {}),
        }
    }

    /// Adds nodes until there are `n_nodes`, from 1 to [`NODES_MAX`]. They are called `node1`,
    /// `node2` and so on. Nodes that the directory already has are always started.
    pub fn with_nodes(self, n_nodes: u16) -> Self {
        Self { n_nodes, ..self }
    }

    /// Gives new nodes the UDP ports from `port` upwards on 127.0.0.1, instead of any free ones. A
    /// node keeps its port for life, so a lasting cluster needs ports that no other program takes.
    pub fn with_first_port(self, port: u16) -> Self {
        Self { first_port: Some(port), ..self }
    }

    /// Enables a hypervisor and makes it the default.
    pub fn with_hypervisor(mut self, kind: HypervisorKind) -> Self {
        self.settings.enabled_hypervisors.retain(|enabled| *enabled != kind);
        self.settings.enabled_hypervisors.insert(0, kind);
        self
    }

    /// Enables a disk template, and allows it in the instance policy.
    pub fn with_disk_template(mut self, template: DiskTemplate) -> Self {
        if !self.settings.enabled_disk_templates.contains(&template) {
            self.settings.enabled_disk_templates.push(template);
            self.settings.policy.disk_templates.push(template);
        }
        self
    }

    /// Gives each node a hypervisor of your own, and makes it the default. `create` is called
    /// whenever a node starts. A node has only one such hypervisor, so a second call replaces it.
    pub fn with_hypervisor_provider<H: Hypervisor>(
        mut self,
        name: &str,
        create: impl Fn(&ProviderContext) -> H + Send + Sync + 'static,
    ) -> Self {
        self.providers.set_hypervisor(name, create);
        name.clone_into(&mut self.settings.hvparams.external.provider);
        self.with_hypervisor(HypervisorKind::External)
    }

    /// Gives each node a storage backend of your own, and enables the template `ext`, whose disks
    /// select it by `name`. `create` is called whenever a node starts.
    pub fn with_storage_provider<S: Storage>(
        mut self,
        name: &str,
        create: impl Fn(&ProviderContext) -> S + Send + Sync + 'static,
    ) -> Self {
        self.providers.add_storage(name, create);
        self.with_disk_template(DiskTemplate::Ext)
    }

    /// Allows images and kernels from this directory only. It replaces the file `image-paths` of
    /// each node.
    pub fn with_image_directory(self, directory: impl Into<PathBuf>) -> Self {
        Self { image_directory: Some(directory.into()), ..self }
    }

    /// Changes any other setting of a new cluster. The first node's address is ignored, and empty
    /// storage directories are placed in the cluster's directory.
    pub fn with_settings(mut self, change: impl FnOnce(&mut InitOptions)) -> Self {
        change(&mut self.settings);
        self
    }

    /// Calls `hook` whenever a node has started or restarted, for example to spawn actors of your
    /// own on [`RunningNode::system`]. The hook must not block.
    pub fn on_node_start(self, hook: impl Fn(&RunningNode) + Send + Sync + 'static) -> Self {
        Self { on_start: Arc::new(hook), ..self }
    }

    /// Opens the cluster in the directory, or creates one. Returns when all nodes accept jobs.
    /// After an error, no node is left running.
    ///
    /// # Errors
    /// - [`DaemonError::Input`] if a setting is invalid.
    /// - [`DaemonError::StateDir`] if the directory is in use or unusable.
    /// - Any other error of [`init`], [`join`] and [`RunningNode::start`].
    pub async fn start(mut self) -> Result<EmbeddedCluster, DaemonError> {
        if !(1..=NODES_MAX).contains(&self.n_nodes) {
            let text = format!("the number of nodes is {}, not 1 to {NODES_MAX}", self.n_nodes);
            return Err(DaemonError::Input(text));
        }
        // Guests are found again by their paths, which must not depend on the working directory.
        self.directory = std::fs::create_dir_all(&self.directory)
            .and_then(|()| self.directory.canonicalize())
            .map_err(DaemonError::context("create the directory of the cluster"))?;
        let mut tasks = NodeTasks::new();
        match self.start_nodes(&mut tasks).await {
            Ok(client) => Ok(EmbeddedCluster { client, tasks }),
            Err(error) => {
                if let Err(stop_error) = tasks.stop().await {
                    let stop_error = ErrorChain(&stop_error);
                    tracing::warn!(%stop_error, "could not stop the nodes after a failed start");
                }
                Err(error)
            }
        }
    }

    async fn start_nodes(&self, tasks: &mut NodeTasks) -> Result<Client, DaemonError> {
        let mut existing = Vec::new();
        let mut unused = Vec::new();
        for number in 1..=NODES_MAX {
            if self.state_dir(number).has_node() {
                existing.push(number);
            } else {
                unused.push(number);
            }
        }
        if existing.is_empty() {
            let first = unused.remove(0);
            self.create_cluster(first).await?;
            existing.push(first);
        }
        let mut options = Vec::new();
        for number in &existing {
            options.push(self.prepare_node(*number)?);
        }
        tasks.start(options, &self.on_start).await?;
        let first_dir = self.state_dir(existing[0]);
        let connected = Client::discover(first_dir.path(), None).await;
        let client = connected.map_err(DaemonError::context("connect to the first node"))?;
        wait_for_reports(&client, tasks.nodes()).await?;
        unused.truncate(usize::from(self.n_nodes).saturating_sub(existing.len()));
        for number in unused {
            self.join_cluster(number, &client).await?;
            let options = self.prepare_node(number)?;
            tasks.start(vec![options], &self.on_start).await?;
            wait_for_reports(&client, tasks.nodes()).await?;
        }
        Ok(client)
    }

    fn state_dir(&self, number: u16) -> StateDir {
        StateDir::new(self.directory.join(node_name(number).as_str()))
    }

    /// Finds the address of a new node. The socket keeps it from being taken in the meantime.
    fn reserve_address(&self, number: u16) -> Result<(String, UdpSocket), DaemonError> {
        let port = self.first_port.map_or(0, |first| first.saturating_add(number - 1));
        let reserve = || -> std::io::Result<(String, UdpSocket)> {
            let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?;
            Ok((socket.local_addr()?.to_string(), socket))
        };
        reserve().map_err(DaemonError::context("reserve a UDP port on 127.0.0.1"))
    }

    async fn create_cluster(&self, number: u16) -> Result<(), DaemonError> {
        let (address, _reservation) = self.reserve_address(number)?;
        let mut options = InitOptions { address, ..self.settings.clone() };
        if options.file_storage_dir.is_empty() {
            options.file_storage_dir = self.directory.join("disks").display().to_string();
        }
        if options.shared_file_storage_dir.is_empty() {
            options.shared_file_storage_dir = self.directory.join("shared").display().to_string();
        }
        init(&self.state_dir(number), options).await.map(drop)
    }

    async fn join_cluster(&self, number: u16, client: &Client) -> Result<(), DaemonError> {
        let (address, _reservation) = self.reserve_address(number)?;
        let request = TokenIssue::new(node_name(number), TOKEN_VALIDITY);
        let issued = client.issue_token(&request).await;
        let text = issued.map_err(DaemonError::context("get a join token"))?.token;
        let token: JoinToken = text.parse().map_err(DaemonError::context("read the join token"))?;
        join(&self.state_dir(number), &token, address, false).await.map(drop)
    }

    /// Completes the state directory of a node that belongs to the cluster.
    fn prepare_node(&self, number: u16) -> Result<NodeOptions, DaemonError> {
        let state_dir = self.state_dir(number);
        state_dir.share_fakes(&self.directory.join("fake"))?;
        if let Some(directory) = &self.image_directory {
            let list = state_dir.path().join(ImagePaths::FILE);
            directory
                .canonicalize()
                .and_then(|path| durable::write(&list, format!("{}\n", path.display()).as_bytes()))
                .map_err(DaemonError::context("allow the directory of the images"))?;
        }
        Ok(NodeOptions { providers: self.providers.clone(), ..NodeOptions::new(state_dir) })
    }
}

fn node_name(number: u16) -> NodeName {
    NodeName::new(&format!("node{number}")).expect("a valid name")
}

fn default_settings() -> InitOptions {
    // The first one is the pool in which the allocator looks for free space.
    let templates = vec![
        DiskTemplate::File,
        DiskTemplate::SharedFile,
        DiskTemplate::Diskless,
        DiskTemplate::Fake,
        DiskTemplate::FakeMirrored,
    ];
    InitOptions {
        cluster_name: ClusterName::new("embedded").expect("a valid name"),
        node_name: node_name(1),
        address: String::new(),
        enabled_hypervisors: vec![HypervisorKind::Fake],
        enabled_disk_templates: templates.clone(),
        file_storage_dir: String::new(),
        shared_file_storage_dir: String::new(),
        nicparams: NicParams::default(),
        mac_prefix: "aa:00:00".to_owned(),
        beparams: BackendParams {
            minmem: GUEST_MEMORY_MIB,
            maxmem: GUEST_MEMORY_MIB,
            ..BackendParams::default()
        },
        hvparams: HypervisorDefaults::default(),
        candidate_pool_size: 3,
        settings: ClusterSettings { prealloc_wipe_disks: true, ..ClusterSettings::default() },
        policy: InstancePolicy::without_bounds(templates),
        secondary_ip: None,
    }
}

/// Waits until the master has a report from each of `nodes`. Nodes that run elsewhere may be down.
async fn wait_for_reports(client: &Client, nodes: &[EmbeddedNode]) -> Result<(), DaemonError> {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    loop {
        let table = client.query(Resource::Node, &["name", "mtotal"], &[]).await;
        let rows = table.map_err(DaemonError::context("query the nodes"))?.rows;
        let Some(silent) = nodes.iter().find(|node| lacks_report(&rows, &node.name)) else {
            return Ok(());
        };
        if Instant::now() >= deadline {
            let seconds = REPORT_TIMEOUT.as_secs();
            let text = format!("node {} has not reported within {seconds} s", silent.name);
            return Err(DaemonError::context("wait for the nodes")(text));
        }
        tokio::time::sleep(REPORT_POLL_INTERVAL).await;
    }
}

fn lacks_report(rows: &[Vec<Cell>], node: &NodeName) -> bool {
    rows.iter().any(
        |row| matches!(row.as_slice(), [Cell::Value(name), Cell::NoData] if *name == node.as_str()),
    )
}
