//! Assembles a node from its Raft log, actors and link, and runs the master while the node leads.
//!
//! The daemon passes in real parts and the simulation passes in simulated ones; the wiring is the
//! same for both. The start order is: log, node actors (which re-adopt running guests before they
//! answer requests), link, leadership. Shutdown runs in the reverse order. Files, certificates and
//! sockets are the caller's responsibility. A node joins and leaves the Raft group while it runs;
//! that affects only the log and the actors that need it.

use std::sync::Arc;
use std::time::Duration;

use gantry_link::Link;
use gantry_master::job::hosting::{job_host_path, spawn_job_host};
use gantry_master::{
    AcmeClient, CertificateSigner, LockWaits, Master, MasterConfig, NotificationSender, witness,
};
use gantry_model::config::Node;
use gantry_model::config::trust::RevocationList;
use gantry_model::fencing::AbsenceKind;
use gantry_model::ids::{NodeUuid, Revision};
use gantry_model::messages::{cluster_path, locks_path, workflows_path};
use gantry_node::journal::Journal;
use gantry_node::{NodeAgent, NodeConfig};
use gantry_runtime::{Platform, System, SystemConfig, SystemEvent};
use gantry_store::{Leadership, Store, StoreConfig};
use gantry_wire::{BootId, ErrorChain};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, watch};

use crate::error::DaemonError;
use crate::host_shutdown::shut_guests_down;
use crate::inspector::spawn_inspector;
use crate::log_parts::LogParts;
use crate::raft_transport;
use crate::raft_transport::{LinkRaftTransport, raft_path};
use crate::router::ClusterRouter;
use crate::slot::Slot;

/// How long actors may take to stop. Waiting longer gains little: a running node call is resumed
/// after the restart, and the service manager kills the daemon after 90 s.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// How long a starting node waits to learn the leader before it declares itself up. An election and
/// a takeover take about a second.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a starting node waits for the leader to accept its report before it declares itself up.
/// With a lower value, lists show guests as lost right after a restart under load; a higher one
/// delays a node whose leader is unreachable.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// Delay before a leader retries after it failed to start its master term.
const TAKEOVER_RETRY_DELAY: Duration = Duration::from_millis(200);

/// The parts that a node is assembled from.
pub struct NodeParts {
    /// Threads, time and randomness.
    pub platform: Platform,
    pub node: NodeUuid,
    /// Identifies this run of the daemon.
    pub boot: BootId,
    /// The last known master. A node that is not a Raft member learns of a new master through its
    /// [`gantry_node::Membership`], which must publish it here.
    pub master: watch::Sender<NodeUuid>,
    /// The additional parts of a Raft member.
    pub candidate: Option<CandidateParts>,
    /// Configuration of the node agent.
    pub node_config: NodeConfig,
    /// Set when the cluster has been destroyed. A node that is told to leave sets it through its
    /// [`gantry_node::Membership`].
    pub leave: watch::Sender<bool>,
    /// The revocation list last received from the master.
    pub revocations: watch::Receiver<RevocationList>,
}

/// The parts that only a Raft member has.
pub struct CandidateParts {
    pub log: LogParts,
    /// The cluster's CA, used while this node is the master.
    pub signer: Arc<dyn CertificateSigner>,
    /// Delivers notifications while this node is the master.
    pub notification_sender: Arc<dyn NotificationSender>,
    /// Orders the certificate of the gateways while this node is the master.
    pub acme_client: Arc<dyn AcmeClient>,
}

/// The open log of a Raft member, and the state of the tasks that use it.
pub struct RaftMember {
    store: Store,
    signer: Arc<dyn CertificateSigner>,
    notification_sender: Arc<dyn NotificationSender>,
    acme_client: Arc<dyn AcmeClient>,
    /// Stops the tasks. Each of them holds a receiver.
    stop_tasks: watch::Sender<bool>,
    /// Set when the leader is known.
    leader_known: watch::Sender<bool>,
}

impl RaftMember {
    /// `known_revision` is the last entry that the node has acted on.
    async fn open(
        system: &System,
        parts: CandidateParts,
        known_revision: Revision,
    ) -> Result<Self, DaemonError> {
        let CandidateParts { log, signer, notification_sender, acme_client } = parts;
        let transport = Arc::new(LinkRaftTransport::new(system.clone()));
        let config = log.store_config(system.node().into(), system.platform(), transport);
        let store = Store::open(StoreConfig { known_revision, ..config }).await;
        Ok(Self {
            store: store.map_err(DaemonError::context("open the log"))?,
            signer,
            notification_sender,
            acme_client,
            stop_tasks: watch::Sender::new(false),
            leader_known: watch::Sender::new(false),
        })
    }

    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }
}

/// An assembled node.
pub struct Assembly {
    system: System,
    router: Arc<ClusterRouter>,
    member: Option<RaftMember>,
    /// The store of `member`, for the parts that outlive a change of role.
    store_slot: Slot<Store>,
    lock_waits: Arc<LockWaits>,
    node_agent: NodeAgent,
    leave: watch::Sender<bool>,
    /// The master according to the last `FollowMaster` message.
    announced_master: watch::Receiver<NodeUuid>,
}

impl Assembly {
    /// Opens the log and starts the actors. The node is unreachable and does not act as the master
    /// until [`Assembly::connect`] is called.
    ///
    /// # Errors
    /// [`DaemonError::Component`] if the journal or the log cannot be opened, or an actor cannot
    /// start.
    pub async fn start(parts: NodeParts) -> Result<Self, DaemonError> {
        let NodeParts { platform, node, boot, master, candidate, node_config, leave, revocations } =
            parts;
        let system = System::new(platform, SystemConfig { node: node.into(), boot });
        let journal = NodeAgent::open_journal(&system, &node_config).await;
        let journal = journal.map_err(DaemonError::context("open the journal"))?;
        let member = match candidate {
            Some(parts) => {
                let known_revision =
                    journal.revision().map_err(DaemonError::context("read the journal"))?;
                Some(RaftMember::open(&system, parts, known_revision).await?)
            }
            None => None,
        };
        let store_slot = Slot::new(member.as_ref().map(|member| member.store.clone()));
        let router = ClusterRouter::new(node, store_slot.clone(), *master.borrow(), revocations);
        drop(system.spawn_essential(
            "routing",
            follow_announced_master(router.clone(), master.subscribe()),
        ));
        system.set_router(router.clone());
        let node_agent = match start_actors(&system, &router, node_config, journal).await {
            Ok(node_side) => node_side,
            Err(error) => {
                // Actors and tasks keep the log open, and the next attempt must reopen it.
                system.shutdown(STOP_GRACE).await;
                if let Some(member) = member {
                    member.store.abort();
                }
                return Err(error);
            }
        };
        Ok(Self {
            system,
            router,
            member,
            store_slot,
            lock_waits: Arc::default(),
            node_agent,
            leave,
            announced_master: master.subscribe(),
        })
    }

    /// Attaches the link. A Raft member also starts the task that follows the leadership.
    pub fn connect(&mut self, link: Arc<dyn Link>) {
        self.router.set_link(&link);
        self.system.attach(link);
        if let Err(error) = self.node_agent.connect() {
            tracing::warn!(error = %ErrorChain(&error), "this node cannot accept live migrations");
        }
        self.spawn_member_tasks();
    }

    /// Opens an empty log for a running node that becomes a Raft member. No other node can reach
    /// it until [`Assembly::join_raft`], so the caller can first record that it is in use.
    ///
    /// # Errors
    /// [`DaemonError::Component`] if the log cannot be opened or is not empty.
    pub async fn open_new_log(&self, parts: CandidateParts) -> Result<RaftMember, DaemonError> {
        // An empty log is partial: it does not vote until it has all committed entries.
        let member = RaftMember::open(&self.system, parts, Revision(0)).await?;
        if member.store.is_initialised() {
            member.store.abort();
            return Err(DaemonError::context("open a new log")("there is an older one"));
        }
        Ok(member)
    }

    /// Makes a connected node a Raft member, which the leader can then add as a learner.
    ///
    /// # Errors
    /// [`DaemonError::Component`] if an actor cannot start. The node must then be stopped.
    pub fn join_raft(&mut self, member: RaftMember) -> Result<(), DaemonError> {
        let store = &self.member.insert(member).store;
        self.store_slot.set(Some(store.clone()));
        raft_transport::spawn_receiver(&self.system, store)?;
        self.spawn_member_tasks();
        Ok(())
    }

    /// Stops the actors that need the log, and closes it. The master takes back the jobs that ran
    /// here. The caller must discard the log before the node becomes a Raft member again.
    ///
    /// # Errors
    /// [`DaemonError::Component`] if an actor or the log does not stop. The node must then be
    /// stopped.
    pub async fn leave_raft(&mut self) -> Result<(), DaemonError> {
        let Some(member) = &self.member else { return Ok(()) };
        for path in [raft_path(), job_host_path()] {
            if !self.system.stop_and_wait(&path, STOP_GRACE).await {
                let reason = format!("{path} did not stop in time");
                return Err(DaemonError::context("stop the actors of the log")(reason));
            }
        }
        stop_tasks(&member.stop_tasks).await?;
        self.store_slot.set(None);
        self.router.set_master(Some(*self.announced_master.borrow()));
        member.store.shutdown().await.map_err(DaemonError::context("close the log"))?;
        self.member = None;
        Ok(())
    }

    /// On a connected Raft member, starts to follow the leadership and to run jobs for the master.
    fn spawn_member_tasks(&self) {
        let (Some(member), Some(link)) = (&self.member, self.system.link()) else { return };
        let store = &member.store;
        let addresses = track_node_addresses(link, store.clone());
        drop(
            self.system.spawn_essential(
                "addresses",
                run_until_set(member.stop_tasks.subscribe(), addresses),
            ),
        );
        let config = MasterConfig {
            node: store.node(),
            signer: Arc::clone(&member.signer),
            notification_sender: Arc::clone(&member.notification_sender),
            acme_client: Arc::clone(&member.acme_client),
            lock_waits: Arc::clone(&self.lock_waits),
            software_version: env!("CARGO_PKG_VERSION").to_owned(),
            vcs_version: option_env!("GANTRY_VCS_VERSION").unwrap_or_default().to_owned(),
        };
        if let Err(error) = spawn_job_host(&self.system, store, &config) {
            tracing::warn!(error = %ErrorChain(&error), "this node cannot run jobs for the master");
        }
        let leader = MasterSupervisor {
            system: self.system.clone(),
            store: store.clone(),
            config,
            router: self.router.clone(),
            leave: self.leave.clone(),
            leader_known: member.leader_known.clone(),
            announced_master: self.announced_master.clone(),
        };
        drop(self.system.spawn_essential("leadership", leader.run(member.stop_tasks.subscribe())));
    }

    /// Waits a few seconds until the leader is known, so that requests to this node do not have to
    /// wait. Returns `false` on timeout.
    pub async fn wait_for_leader(&self) -> bool {
        let Some(member) = &self.member else { return true };
        let mut settled = member.leader_known.subscribe();
        tokio::time::timeout(LEADER_TIMEOUT, wait_until_set(&mut settled)).await.is_ok()
    }

    /// Waits a few seconds until the leader has accepted this node's report, so that lists show the
    /// actual state of its instances. Returns `false` on timeout.
    pub async fn wait_until_reported(&self) -> bool {
        self.node_agent.report(REPORT_TIMEOUT).await
    }

    #[must_use]
    pub fn system(&self) -> &System {
        &self.system
    }

    /// The Raft store; `None` unless this node is a Raft member.
    #[must_use]
    pub fn store(&self) -> Option<&Store> {
        self.member.as_ref().map(RaftMember::store)
    }

    /// Like [`Assembly::store`], but follows later changes of the node's role.
    pub(crate) fn store_slot(&self) -> Slot<Store> {
        self.store_slot.clone()
    }

    /// How long jobs have waited for locks while this node was the master.
    #[must_use]
    pub fn lock_waits(&self) -> &Arc<LockWaits> {
        &self.lock_waits
    }

    /// Tells the master that this node is about to stop. Before a shutdown of the machine, this
    /// also lets the guests migrate or shut down, while the node still renews its lease.
    pub async fn prepare_stop(&self, kind: AbsenceKind) {
        self.node_agent.announce_absence(kind).await;
        if kind == AbsenceKind::Shutdown {
            shut_guests_down(self.node_agent.hypervisors()).await;
        }
    }

    /// Shuts the node down cleanly. Guests keep running.
    ///
    /// # Errors
    /// [`DaemonError::Component`] if the log cannot be closed.
    pub async fn stop(self) -> Result<(), DaemonError> {
        if let Some(member) = &self.member {
            if stop_tasks(&member.stop_tasks).await.is_err() {
                tracing::warn!("the master role was not released in time");
            }
            self.node_agent.record_revision(member.store.snapshot().revision).await;
        }
        self.node_agent.shutdown(STOP_GRACE).await;
        if !self.system.shutdown(STOP_GRACE).await {
            tracing::warn!("some actors did not stop in time");
        }
        let Some(member) = self.member else { return Ok(()) };
        member.store.shutdown().await.map_err(DaemonError::context("close the log"))
    }
}

async fn start_actors(
    system: &System,
    router: &Arc<ClusterRouter>,
    config: NodeConfig,
    journal: Journal,
) -> Result<NodeAgent, DaemonError> {
    spawn_inspector(system, Arc::clone(router), config.name.clone())?;
    if let Some(store) = router.store() {
        raft_transport::spawn_receiver(system, &store)?;
    }
    let started = NodeAgent::start(system, config, journal).await;
    started.map_err(DaemonError::context("start the actors of the node"))
}

/// Routes to whichever master was last announced, while the node is not a Raft member.
async fn follow_announced_master(
    router: Arc<ClusterRouter>,
    mut master: watch::Receiver<NodeUuid>,
) {
    while master.changed().await.is_ok() {
        if router.store().is_none() {
            router.set_master(Some(*master.borrow_and_update()));
        }
    }
}

/// Keeps the link informed of all node addresses. A Raft member needs them because any node may
/// become a voter, and because it may become the master itself.
async fn track_node_addresses(link: Arc<dyn Link>, store: Store) {
    let mut revision = store.revision_watch();
    let mut known = store.snapshot().nodes.clone();
    known.clear();
    loop {
        revision.borrow_and_update();
        let nodes = store.snapshot().nodes.clone();
        if !nodes.ptr_eq(&known) {
            let members = nodes.values().filter(|node| node.should_be_raft_member());
            link.set_preferred_peers(members.map(|node| node.uuid.into()).collect());
            let is_new_address = |node: &&Arc<Node>| {
                node.uuid != store.node()
                    && known.get(&node.uuid).is_none_or(|old| old.address != node.address)
            };
            for node in nodes.values().filter(is_new_address) {
                match tokio::net::lookup_host(&node.address).await {
                    Ok(addrs) => link.add_peer(node.uuid.into(), addrs.collect()),
                    Err(error) => {
                        tracing::warn!(node = %node.name, address = node.address, %error,
                            "address of the node not found");
                    }
                }
            }
            known = nodes;
        }
        if revision.changed().await.is_err() {
            return;
        }
    }
}

/// Waits until the flag is set or all senders are dropped.
pub(crate) async fn wait_until_set(flag: &mut watch::Receiver<bool>) {
    drop(flag.wait_for(|set| *set).await);
}

/// Runs a task until it ends or the flag is set.
pub(crate) async fn run_until_set(mut flag: watch::Receiver<bool>, task: impl Future<Output = ()>) {
    tokio::select! {
        biased;
        () = wait_until_set(&mut flag) => {}
        () = task => {}
    }
}

/// Sets a flag, and waits until the tasks that hold its receivers have ended.
pub(crate) async fn stop_tasks(flag: &watch::Sender<bool>) -> Result<(), DaemonError> {
    flag.send_replace(true);
    let ended = tokio::time::timeout(STOP_GRACE * 2, flag.closed()).await;
    ended.map_err(DaemonError::context("stop the tasks of a Raft member"))
}

/// Waits until an actor that the master needs has failed permanently.
async fn wait_for_master_actor_failure(
    events: &mut broadcast::Receiver<SystemEvent>,
    system: &System,
) {
    let paths = [cluster_path(), locks_path(), workflows_path()];
    let is_lost = || paths.iter().any(|path| !system.is_live(path));
    loop {
        match events.recv().await {
            Ok(SystemEvent::Escalated { .. }) | Err(RecvError::Lagged(_)) if is_lost() => return,
            Ok(_) | Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => std::future::pending().await,
        }
    }
}

/// Follows the Raft leadership and runs the master exactly while this node is the leader.
struct MasterSupervisor {
    system: System,
    store: Store,
    config: MasterConfig,
    router: Arc<ClusterRouter>,
    leave: watch::Sender<bool>,
    /// Set when the leader is known.
    leader_known: watch::Sender<bool>,
    /// The master according to the last `FollowMaster` message; used if the local log has stopped.
    announced_master: watch::Receiver<NodeUuid>,
}

impl MasterSupervisor {
    async fn run(self, mut stop: watch::Receiver<bool>) {
        let mut announced_master = self.announced_master.clone();
        let mut leadership = self.store.leadership();
        let mut revision = self.store.revision_watch();
        let mut events = self.system.events();
        let mut master: Option<Master> = None;
        loop {
            let current = *leadership.borrow_and_update();
            let is_leader = matches!(current, Leadership::Leader);
            match (is_leader, master.take()) {
                (true, None) if witness::is_witness(&self.store) => self.hand_over().await,
                (true, None) => master = self.start_master().await,
                (false, Some(old)) => old.stop(STOP_GRACE).await,
                (_, unchanged) => master = unchanged,
            }
            if let Leadership::Follower { leader } = current {
                // Until Raft reports its first leader, keep routing to the announced master.
                if leader.is_some() || *self.leader_known.borrow() {
                    self.router.set_master(leader);
                }
                self.leader_known.send_replace(leader.is_some());
            } else if master.is_some() {
                self.leader_known.send_replace(true);
            }
            let has_stopped = matches!(current, Leadership::Stopped);
            if has_stopped {
                self.router.set_master(Some(*announced_master.borrow_and_update()));
            }
            let retry = is_leader && master.is_none();
            tokio::select! {
                biased;
                () = wait_until_set(&mut stop) => break,
                () = wait_for_master_actor_failure(&mut events, &self.system),
                    if master.is_some() => {
                    tracing::error!(
                        "an actor of the master failed too often: giving up the master role"
                    );
                    if let Some(old) = master.take() {
                        old.stop(STOP_GRACE).await;
                    }
                    self.hand_over().await;
                    tokio::time::sleep(TAKEOVER_RETRY_DELAY).await;
                }
                changed = leadership.changed() => if changed.is_err() { break },
                changed = revision.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    self.leave_if_destroyed();
                }
                changed = announced_master.changed(), if has_stopped => {
                    if changed.is_err() {
                        break;
                    }
                }
                () = tokio::time::sleep(TAKEOVER_RETRY_DELAY), if retry => {}
            }
        }
        if let Some(master) = master {
            master.stop(STOP_GRACE).await;
        }
    }

    async fn start_master(&self) -> Option<Master> {
        self.router.set_master(Some(self.config.node));
        let system = self.system.clone();
        let store = self.store.clone();
        match Master::start(system, store, self.config.clone()).await {
            Ok(master) => Some(master),
            Err(error) => {
                tracing::warn!(error = %ErrorChain(&error), "could not take over as the master");
                None
            }
        }
    }

    /// Transfers the leadership. There is no master in the meantime, so callers retry.
    async fn hand_over(&self) {
        self.router.set_master(None);
        witness::hand_over(&self.store).await;
    }

    /// Makes the node leave once the cluster is destroyed and its last job has finished.
    fn leave_if_destroyed(&self) {
        let state = self.store.snapshot();
        if state.divergence().is_none() && state.destroyed && state.unfinished.is_empty() {
            self.leave.send_replace(true);
        }
    }
}
