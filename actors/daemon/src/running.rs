//! Runs a real node.
//!
//! This module adds to [`Assembly`] what a simulated node does not have: the state directory with
//! the node's identity, threads, sockets and shutdown.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use gantry_host::fs::durable::FileLock;
use gantry_link::identity::{ClusterUuid as LinkCluster, JoinToken};
use gantry_link::local::LocalListener;
use gantry_link::quic::{PeerLimits, QuicConfig, QuicLink};
use gantry_link::{Link, PeerEvent};
use gantry_node::NodeConfig;
use gantry_runtime::{Platform, RealConfig, System};
use gantry_storage::SharedMarker;
use gantry_wire::{BootId, ErrorChain, Role};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, watch};

use crate::acme::NetworkAcmeClient;
use crate::assembly::{Assembly, CandidateParts, NodeParts, wait_until_set};
use crate::certificates::{Certificates, NodeRenewer};
use crate::error::DaemonError;
use crate::failpoints::CrashPoint;
use crate::local_access::{self, LocalGroups};
use crate::log_parts::LogParts;
use crate::membership::NodeMembership;
use crate::metrics::{MetricsServer, Sources};
use crate::notifications::NetworkSender;
use crate::providers::{ProviderContext, ProviderSet};
use crate::renewal::run_renewal;
use crate::role_change::{RoleChanger, open_keyring};
use crate::signer::Keyring;
use crate::state_dir::{NodeFile, StateDir};
use crate::{backends, host_shutdown};

/// How long a node keeps answering after it has left or the cluster was destroyed, so that the
/// client that waits for the job sees it finish.
const LEAVE_GRACE: Duration = Duration::from_secs(2);

/// How long a node keeps answering before it restarts, so that its reply reaches the master that
/// has sent it to another cluster. With a lower value the reply is lost; a higher one delays it.
const RESTART_GRACE: Duration = Duration::from_millis(200);

/// Options for starting a node.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// Must contain the identity of a node.
    pub state_dir: StateDir,
    /// Where to listen; the node's own address if not given.
    pub listen: Option<SocketAddr>,
    /// The groups whose members may use the local socket.
    pub groups: LocalGroups,
    /// Where to serve metrics, if at all. Anyone who can reach this address can read them.
    pub metrics: Option<SocketAddr>,
    /// For tests: kill this process at a point of a node call, as `instance.start:after-effect`, or
    /// of a commit, as `commit:3:before`.
    pub crash_at: Option<String>,
    /// The backends that the program adds.
    pub providers: ProviderSet,
    /// Whether the guests leave or shut down if the node stops because systemd stops the machine.
    pub follows_host_shutdown: bool,
}

impl NodeOptions {
    /// Default options: the node listens at the address in its `node.json`.
    #[must_use]
    pub fn new(state_dir: StateDir) -> Self {
        let groups = LocalGroups::default();
        let providers = ProviderSet::default();
        Self {
            state_dir,
            listen: None,
            groups,
            metrics: None,
            crash_at: None,
            providers,
            follows_host_shutdown: false,
        }
    }
}

/// Why a node stopped running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeExit {
    /// It was told to stop; it is still a node of its cluster.
    Stopped,
    /// It left its cluster, or the cluster was destroyed.
    Left,
    /// Its cluster has changed or its log must be reopened, and the caller must start it again.
    Changed,
}

/// A running node.
pub struct RunningNode {
    state_dir: StateDir,
    assembly: Assembly,
    serving: ServingParts,
    left: watch::Receiver<bool>,
    restart_requested: watch::Receiver<bool>,
    role_change_requested: watch::Receiver<bool>,
    role_changer: RoleChanger,
    next_cluster: watch::Receiver<Option<JoinToken>>,
    follows_host_shutdown: bool,
    lock: FileLock,
}

/// The parts of a node that exist once it is serving requests.
struct ServingParts {
    file: NodeFile,
    /// The address at which the node is reachable.
    address: SocketAddr,
    local: Option<LocalListener>,
    metrics: Option<MetricsServer>,
    /// Set when the log has stopped because of a bug.
    log_failed: watch::Receiver<bool>,
    /// Stops the certificate renewal tasks.
    stop_renewal: watch::Sender<bool>,
}

/// A node whose actors run, but which is not reachable yet.
struct StartingNode {
    state_dir: StateDir,
    file: NodeFile,
    listen: Option<SocketAddr>,
    groups: LocalGroups,
    metrics: Option<SocketAddr>,
    crash_at: Option<CrashPoint>,
    platform: Platform,
    boot: BootId,
    role_changer: RoleChanger,
}

impl StartingNode {
    /// Opens the network endpoint and the local socket. Returns when the node is serving requests.
    async fn connect(
        &self,
        assembly: &mut Assembly,
        membership: &NodeMembership,
    ) -> Result<ServingParts, DaemonError> {
        let Self { state_dir, platform, boot, .. } = self;
        let certificates = &membership.certificates;
        let file = mark_log_and_journal_in_use(state_dir, self.file.clone())?;
        if let (Some(crash_at), Some(store)) = (self.crash_at, assembly.store()) {
            crash_at.install(store);
        }
        let log_failed = self.role_changer.watch_log_failure();
        let system = assembly.system();
        let link = start_link(state_dir, &file, certificates, system, *boot, self.listen).await?;
        certificates.connect(assembly.system().clone(), link.clone());
        certificates.set_revoked(&file.revocations.revoked);
        assembly.connect(link.clone());
        self.role_changer.spawn_member_tasks(assembly);
        let stop_renewal = spawn_certificate_tasks(membership, assembly, &link, platform);
        let bound = reachable_address(link.local_addr(), &file).await?;
        let node = &file.name;
        let cluster = &file.cluster_name;
        let listen_address = link.local_addr();
        tracing::info!(%node, %cluster, address = %bound, %listen_address, "node is up");
        // Clients take the endpoint file as a sign of readiness, so wait for a master first.
        wait_for_master(assembly).await;
        let groups = self.groups.clone();
        let local = local_access::listen(state_dir, &file, groups, assembly.system()).await?;
        state_dir.save_endpoint(&bound.to_string())?;
        let server = self.metrics.map(|address| start_metrics_server(address, &file, assembly));
        let metrics = server.transpose()?;
        Ok(ServingParts { file, address: bound, local, metrics, log_failed, stop_renewal })
    }
}

impl RunningNode {
    /// Starts the node and returns when it is serving requests.
    ///
    /// # Errors
    /// - [`DaemonError::NotANode`] if the directory contains no node.
    /// - [`DaemonError::StateDir`] if it is unusable or another daemon uses it.
    /// - [`DaemonError::LogLost`] or [`DaemonError::JournalLost`] if the node has lost either.
    /// - [`DaemonError::Component`] if a component cannot start.
    pub async fn start(options: NodeOptions) -> Result<Self, DaemonError> {
        let NodeOptions { state_dir, listen, groups, metrics, crash_at, providers, .. } = options;
        let not_a_node = || DaemonError::NotANode { state_dir: state_dir.path().to_owned() };
        if state_dir.load_node()?.is_none() {
            state_dir.finish_leaving()?;
            state_dir.check_no_log()?;
            return Err(not_a_node());
        }
        let lock = state_dir.lock()?;
        // A `join` or a recovery may have replaced the file before the lock was taken.
        let file = state_dir.load_node()?.ok_or_else(not_a_node)?;
        let file = state_dir.archive_outdated_log(file)?;
        check_log_and_journal(&state_dir, &file)?;
        let crash_at = crash_at.as_deref().map(parse_crash_point).transpose()?;
        // No job or report may delay Raft's heartbeats.
        let threads = RealConfig { has_network_thread: true, ..RealConfig::default() };
        let platform =
            Platform::real(threads).map_err(DaemonError::context("start the threads"))?;
        let boot = BootId(platform.random_uuid());
        let (leave, left) = watch::channel(false);
        let (restart, restart_requested) = watch::channel(false);
        let keyring = load_keys(&state_dir, &file, &platform)?;
        let certificates = load_certificates(&state_dir, &file, &platform)?;
        let membership = Arc::new(NodeMembership::new(
            &state_dir,
            &file,
            certificates,
            keyring.clone(),
            leave.clone(),
            restart,
        ));
        let role_change_requested = membership.role_change.subscribe();
        let next_cluster = membership.next_cluster.subscribe();
        let log = LogParts::real(state_dir.log_dir(), file.log_in_use);
        let parts = NodeParts {
            platform: platform.clone(),
            node: file.node,
            boot,
            master: membership.master.clone(),
            revocations: membership.revocations.subscribe(),
            candidate: keyring.map(|signer| CandidateParts {
                log,
                signer,
                notification_sender: Arc::new(NetworkSender),
                acme_client: Arc::new(NetworkAcmeClient),
            }),
            node_config: node_config(
                &state_dir,
                &file,
                &providers,
                crash_at,
                Arc::clone(&membership),
            )?,
            leave,
        };
        let starting = StartingNode {
            state_dir,
            file,
            listen,
            groups,
            metrics,
            crash_at,
            platform,
            boot,
            role_changer: RoleChanger::new(Arc::clone(&membership), crash_at),
        };
        let mut assembly = Assembly::start(parts).await?;
        match starting.connect(&mut assembly, &membership).await {
            Ok(serving) => {
                let StartingNode { state_dir, role_changer, .. } = starting;
                Ok(Self {
                    state_dir,
                    assembly,
                    serving,
                    left,
                    restart_requested,
                    role_change_requested,
                    role_changer,
                    next_cluster,
                    follows_host_shutdown: options.follows_host_shutdown,
                    lock,
                })
            }
            Err(error) => {
                // Release the log and the address for the next attempt.
                if let Err(stop_error) = assembly.stop().await {
                    tracing::warn!(
                        error = %ErrorChain(&stop_error),
                        "could not stop the node after its failed start"
                    );
                }
                Err(error)
            }
        }
    }

    /// The node's identity, from `node.json`.
    #[must_use]
    pub fn file(&self) -> &NodeFile {
        &self.serving.file
    }

    /// The address at which the node is reachable.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.serving.address
    }

    /// The actor system, for embedders that add their own actors.
    #[must_use]
    pub fn system(&self) -> &System {
        self.assembly.system()
    }

    /// Runs until `stop` completes, the node leaves its cluster or it must restart, and then shuts
    /// the node down cleanly. The node changes its role only while this runs.
    ///
    /// # Errors
    /// - [`DaemonError::LogStopped`] if the log has stopped because of a bug.
    /// - [`DaemonError::TaskFailed`] if a task that the node needs has panicked.
    /// - [`DaemonError::Component`] if the log cannot be closed.
    /// - [`DaemonError::StateDir`] if the state of a node that has left cannot be moved aside.
    pub async fn run(
        mut self,
        stop: impl Future<Output = ()> + Send,
    ) -> Result<NodeExit, DaemonError> {
        let mut stop = std::pin::pin!(stop);
        let system = self.system().clone();
        let exit = loop {
            tokio::select! {
                biased;
                () = &mut stop => break NodeExit::Stopped,
                () = wait_until_set(&mut self.left) => break NodeExit::Left,
                () = wait_until_set(&mut self.restart_requested) => break NodeExit::Changed,
                () = wait_for_flag(&mut self.serving.log_failed) => {
                    let node = self.serving.file.name.clone();
                    // The node is in an unknown state. Guests keep running without it.
                    self.stop(NodeExit::Stopped).await?;
                    return Err(DaemonError::LogStopped { node });
                }
                panicked = system.wait_for_essential_failure() => {
                    self.stop(NodeExit::Stopped).await?;
                    return Err(DaemonError::TaskFailed { name: panicked.name });
                }
                () = wait_until_set(&mut self.role_change_requested) => {}
            }
            match self.role_changer.apply(&mut self.assembly).await {
                Ok(file) => self.serving.file = file,
                Err(error) => {
                    let error = ErrorChain(&error);
                    tracing::error!(%error, "could not change the role; the node restarts for it");
                    break NodeExit::Changed;
                }
            }
        };
        match exit {
            NodeExit::Left => tokio::time::sleep(LEAVE_GRACE).await,
            NodeExit::Changed => tokio::time::sleep(RESTART_GRACE).await,
            NodeExit::Stopped => {
                let kind = host_shutdown::begin_stop(self.follows_host_shutdown).await;
                self.assembly.prepare_stop(kind).await;
            }
        }
        self.stop(exit).await
    }

    async fn stop(self, exit: NodeExit) -> Result<NodeExit, DaemonError> {
        tracing::info!(node = %self.serving.file.name, ?exit, "node is stopping");
        self.serving.stop_renewal.send_replace(true);
        self.role_changer.stop();
        drop(self.serving.metrics);
        let is_destroyed = self.assembly.store().is_some_and(|store| store.snapshot().destroyed);
        self.assembly.stop().await?;
        if let Some(local) = self.serving.local {
            local.close().await;
        }
        if is_destroyed {
            free_shared_directory(&self.serving.file);
        }
        if exit == NodeExit::Left {
            let aside = self.state_dir.retire(self.serving.file.cluster)?;
            tracing::info!(aside = %aside.display(), "left the cluster; its state was moved aside");
        }
        let token = self.next_cluster.borrow().clone();
        if let Some(token) = token.filter(|_| exit == NodeExit::Changed) {
            drop(self.lock);
            crate::join::join_merged_cluster(&self.state_dir, &token, self.serving.file.address)
                .await;
        }
        Ok(exit)
    }
}

/// Removes the cluster's marker from the shared storage directory, so another cluster can use it.
fn free_shared_directory(file: &NodeFile) {
    let directory = &file.shared_file_storage_dir;
    if let Err(error) = SharedMarker::new(file.cluster).remove(directory.as_ref()) {
        tracing::debug!(
            directory,
            %error,
            "could not remove the cluster's marker from the shared directory"
        );
    }
}

/// Waits until the flag is set. Unlike [`wait_until_set`], never returns if the sender is dropped.
async fn wait_for_flag(flag: &mut watch::Receiver<bool>) {
    if flag.wait_for(|set| *set).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Waits briefly until the leader is known and has accepted this node's report.
async fn wait_for_master(assembly: &Assembly) {
    if !assembly.wait_for_leader().await {
        tracing::warn!("no master is known yet; commands will wait");
    } else if !assembly.wait_until_reported().await {
        tracing::warn!(
            "the master has not accepted a report yet; lists show no live data for this node"
        );
    }
}

fn parse_crash_point(text: &str) -> Result<CrashPoint, DaemonError> {
    tracing::warn!(at = text, "this daemon will kill itself, for a test");
    text.parse().map_err(DaemonError::context("read the crash point"))
}

fn start_metrics_server(
    address: SocketAddr,
    file: &NodeFile,
    assembly: &Assembly,
) -> Result<MetricsServer, DaemonError> {
    let sources = Sources {
        system: assembly.system().clone(),
        store: assembly.store_slot(),
        lock_waits: Arc::clone(assembly.lock_waits()),
        node_name: file.name.to_string(),
        cluster_name: file.cluster_name.to_string(),
    };
    MetricsServer::start(address, sources)
}

fn node_config(
    state_dir: &StateDir,
    file: &NodeFile,
    providers: &ProviderSet,
    crash_at: Option<CrashPoint>,
    membership: Arc<NodeMembership>,
) -> Result<NodeConfig, DaemonError> {
    let context = ProviderContext { node: file.name.clone(), state_dir: state_dir.path().into() };
    let config = NodeConfig::new(
        file.name.clone(),
        state_dir.path(),
        providers
            .register_hypervisor(backends::build_hypervisor_registry(state_dir, file)?, &context)?,
        providers.register_storage(backends::build_storage_registry(state_dir, file)?, &context)?,
        membership,
    );
    Ok(NodeConfig { crash_points: CrashPoint::node_call_crash_points(crash_at), ..config })
}

fn load_certificates(
    state_dir: &StateDir,
    file: &NodeFile,
    platform: &Platform,
) -> Result<Arc<Certificates>, DaemonError> {
    let role = if file.holds_log { Role::Candidate } else { Role::Node };
    let cluster = LinkCluster(file.cluster.0);
    let dir = state_dir.identity()?;
    Ok(Certificates::new(dir, cluster, file.node.0, role, platform.clone()))
}

/// Spawns the tasks that renew certificates. Setting the returned flag stops them.
fn spawn_certificate_tasks(
    membership: &NodeMembership,
    assembly: &Assembly,
    link: &Arc<QuicLink>,
    platform: &Platform,
) -> watch::Sender<bool> {
    let (stop_tx, stop) = watch::channel(false);
    let certificates = &membership.certificates;
    let connect_task = check_on_connect(link.events(), certificates.clone(), stop.clone());
    drop(assembly.system().spawn_essential("certificate-checks", connect_task));
    let renewer = NodeRenewer {
        certificates: certificates.clone(),
        keyring: membership.keyring.clone(),
        store: assembly.store_slot(),
    };
    let platform = platform.clone();
    drop(assembly.system().spawn_essential("certificate-renewal", async move {
        run_renewal(&renewer, &platform, &renewer.certificates.check_now, stop).await;
    }));
    stop_tx
}

/// Triggers a certificate check when a Raft member connects, in case a rotation was missed.
async fn check_on_connect(
    mut events: broadcast::Receiver<PeerEvent>,
    certificates: Arc<Certificates>,
    mut stop: watch::Receiver<bool>,
) {
    loop {
        let event = tokio::select! {
            biased;
            () = wait_until_set(&mut stop) => return,
            event = events.recv() => event,
        };
        match event {
            Ok(PeerEvent::Up(peer)) if peer.role == Role::Candidate => {
                certificates.check_now.notify_one();
            }
            Err(RecvError::Lagged(_)) => certificates.check_now.notify_one(),
            Ok(PeerEvent::Up(_) | PeerEvent::Down { .. }) => {}
            Err(RecvError::Closed) => return,
        }
    }
}

async fn start_link(
    state_dir: &StateDir,
    file: &NodeFile,
    certificates: &Certificates,
    system: &System,
    boot: BootId,
    listen: Option<SocketAddr>,
) -> Result<Arc<QuicLink>, DaemonError> {
    let dir = state_dir.identity()?;
    let failed = |source| DaemonError::from(state_dir.identity_error(source));
    let identity = certificates.load_identity().map_err(failed)?;
    let bind = match listen {
        Some(listen) => listen,
        None => wildcard_address(resolve_address(&file.address).await?),
    };
    let link = QuicLink::start(QuicConfig {
        bind,
        identity,
        boot,
        keys: dir.load_or_create_endpoint_keys().map_err(failed)?,
        control_kinds: ["cluster", "locks", "job", "node", "raft"].map(str::to_owned).to_vec(),
        inbound: system.inbound(),
        runtime: system.platform().network_runtime(),
        limits: PeerLimits::default(),
    })
    .map_err(DaemonError::context("open the network"))?;
    let link = Arc::new(link);
    if file.master != file.node {
        match resolve_address(&file.master_address).await {
            Ok(master) => link.add_peer(file.master.into(), vec![master]),
            Err(error) => {
                let address = &file.master_address;
                let error = ErrorChain(&error);
                tracing::warn!(address, %error, "cannot find the master; waiting for it to call");
            }
        }
    }
    Ok(link)
}

/// Returns `bound`, with a wildcard IP replaced by the node's own.
async fn reachable_address(bound: SocketAddr, file: &NodeFile) -> Result<SocketAddr, DaemonError> {
    if !bound.ip().is_unspecified() {
        return Ok(bound);
    }
    Ok(SocketAddr::new(resolve_address(&file.address).await?.ip(), bound.port()))
}

/// Returns the wildcard address, so that the master also answers at the floating master IP. A
/// loopback address is kept, because it means that several nodes share the machine.
fn wildcard_address(own: SocketAddr) -> SocketAddr {
    match own.ip() {
        ip if ip.is_loopback() => own,
        IpAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, own.port()).into(),
        IpAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, own.port()).into(),
    }
}

async fn resolve_address(address: &str) -> Result<SocketAddr, DaemonError> {
    let mut addrs = tokio::net::lookup_host(address)
        .await
        .map_err(DaemonError::context("look up the node's address"))?;
    addrs.next().ok_or_else(|| DaemonError::Input(format!("{address} has no address")))
}

/// Checks that the node has not lost its journal or, as a Raft member, its log. Either may be
/// missing only if it has never been in use.
fn check_log_and_journal(state_dir: &StateDir, file: &NodeFile) -> Result<(), DaemonError> {
    state_dir.finish_recovery()?;
    if file.journal_in_use && !state_dir.has_journal() {
        let node = file.name.clone();
        let journal = state_dir.journal();
        return Err(DaemonError::JournalLost { node, journal });
    }
    if !file.holds_log || !file.log_in_use || state_dir.has_log() {
        return Ok(());
    }
    Err(DaemonError::LogLost { node: file.name.clone(), log: state_dir.log_dir() })
}

/// Records that the log and the journal are in use and must exist from now on. Call this after
/// opening them and before the node becomes reachable.
fn mark_log_and_journal_in_use(
    state_dir: &StateDir,
    file: NodeFile,
) -> Result<NodeFile, DaemonError> {
    let log_in_use = file.log_in_use || file.holds_log;
    let used = NodeFile { log_in_use, journal_in_use: true, ..file.clone() };
    if used != file {
        state_dir.save_node(&used)?;
    }
    Ok(used)
}

/// Loads the keyring of a Raft member. On any other node, moves a leftover log aside.
fn load_keys(
    state_dir: &StateDir,
    file: &NodeFile,
    platform: &Platform,
) -> Result<Option<Arc<Keyring>>, DaemonError> {
    if !file.holds_log {
        state_dir.archive_log()?;
        return Ok(None);
    }
    open_keyring(state_dir, file, platform).map(Some)
}
