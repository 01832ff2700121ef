//! A simulated cluster: its machines, network and clients.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use gantry_daemon::DaemonError;
use gantry_engine::state::{ClusterState, STATE_LEVELS};
use gantry_hv::fake::FakeGuestStore;
use gantry_link::PresentedCertificate;
use gantry_link::identity::JoinToken;
use gantry_link::sim::{SimConfig, TraceEvent};
use gantry_model::config::trust::RevocationList;
use gantry_model::errors::Fault;
use gantry_model::ids::{JobId, NodeUuid};
use gantry_model::levels::Levels;
use gantry_model::messages::{Join, JoinReply, TokenIssue, cluster_path};
use gantry_model::names::NodeName;
use gantry_model::opcodes::OpRequest;
use gantry_model::units::{Millis, Timestamp};
use gantry_node::FakeScripts;
use gantry_runtime::System;
use gantry_sim::{
    CrashPlan, Machine, MachineNumber, OobManagement, SimEnvironment, SimFiles, derive_bytes,
    derive_uuid,
};
use gantry_storage::fake::FakeStore;
use gantry_store::{Leadership, Snapshot, Store};
use gantry_wire::{NodeId, Role, hex};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::client::{AcknowledgedJobs, JobEnd, SimClient};
use crate::configuration::{first_entry, use_files};
use crate::monitor::Monitor;
use crate::ops::node_name;

/// How long to wait for a condition, in virtual time. The longest waits in Gantry are a client's
/// timeout and the retries of a node call; together they take a few minutes.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20 * 60);

/// How often conditions are checked, in virtual time.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The interval grows to this during a long wait, whose checks would otherwise cost more CPU time
/// than the idle cluster.
const LONG_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long a join token is valid.
const TOKEN_LIFETIME: Millis = Millis(3_600_000);

/// How long a join may take. It waits for the cluster-wide lock.
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);

/// A cluster in one process, in virtual time. The first machine is the initial Raft member.
pub struct SimCluster {
    pub(crate) environment: SimEnvironment,
    pub(crate) machines: Vec<Machine>,
    pub(crate) monitor: Monitor,
    /// The monitor's task for each running Raft member.
    monitor_tasks: BTreeMap<MachineNumber, JoinHandle<()>>,
    acknowledged_jobs: AcknowledgedJobs,
    next_client: AtomicU64,
}

impl SimCluster {
    /// Builds a cluster of `n_nodes` machines on a reliable network. The first machine initializes
    /// it, and the others join with tokens, as real ones do.
    ///
    /// # Panics
    /// If the setup fails, or outside of [`gantry_runtime::simulate`].
    pub async fn new(seed: u64, n_nodes: usize) -> Self {
        Self::build(seed, n_nodes, SimConfig::default(), 1).await
    }

    /// Like [`Self::new`], with a candidate pool of size `pool`. The first machines are the
    /// candidates; they are Raft members once [`SimCluster::wait_for_raft_members`] has returned.
    ///
    /// # Panics
    /// As [`Self::new`].
    pub async fn with_pool(seed: u64, n_nodes: usize, pool: u32) -> Self {
        Self::build(seed, n_nodes, SimConfig::default(), pool).await
    }

    /// Like [`Self::new`], on a network that may lose and duplicate packets.
    ///
    /// # Panics
    /// As [`Self::new`].
    pub async fn on_network(seed: u64, n_nodes: usize, config: SimConfig) -> Self {
        Self::build(seed, n_nodes, config, 1).await
    }

    /// Like [`Self::new`], with the given network and candidate pool size.
    ///
    /// # Panics
    /// As [`Self::new`].
    pub async fn build(seed: u64, n_nodes: usize, config: SimConfig, pool: u32) -> Self {
        Self::in_environment(SimEnvironment::new(seed, pool, config), n_nodes).await
    }

    /// Like [`Self::new`], with the templates `file` and `sharedfile`, whose disks hold data.
    ///
    /// # Panics
    /// As [`Self::new`].
    pub async fn with_files(seed: u64, n_nodes: usize, files: SimFiles) -> Self {
        let environment = SimEnvironment::new(seed, 1, SimConfig::default());
        Self::in_environment(SimEnvironment { files: Some(files), ..environment }, n_nodes).await
    }

    async fn in_environment(environment: SimEnvironment, n_nodes: usize) -> Self {
        let mut cluster = Self {
            environment,
            machines: Vec::new(),
            monitor: Monitor::default(),
            monitor_tasks: BTreeMap::new(),
            acknowledged_jobs: AcknowledgedJobs::default(),
            next_client: AtomicU64::new(0),
        };
        cluster.bootstrap().await;
        for number in 2..=n_nodes {
            cluster.add_machine(MachineNumber(number)).await;
        }
        cluster
    }

    async fn bootstrap(&mut self) {
        let seed = self.environment.seed;
        let number = MachineNumber(1);
        let node = NodeUuid(derive_uuid(seed, "node", 1));
        let name = node_name(number);
        let mut first = Machine::new(number, node, name.clone(), node, &self.environment);
        let address = self.environment.network.addr(node.into()).to_string();
        let platform = first.create_boot_platform(&self.environment);
        let now = Timestamp(u64::try_from(platform.clock().wall_us()).unwrap_or_default());
        let mut entry = first_entry(seed, node, name, address, now);
        entry.cluster.candidate_pool_size = self.environment.candidate_pool_size;
        if let Some(files) = &self.environment.files {
            use_files(&mut entry.cluster, files);
        }
        first.log_parts().bootstrap(node, &platform, entry).await.expect("a new log");
        self.machines.push(first);
        self.restart(number).await;
    }

    /// Lets a machine join with a token, and starts it.
    async fn add_machine(&mut self, number: MachineNumber) {
        let name = node_name(number);
        let issue = TokenIssue::new(name.clone(), TOKEN_LIFETIME);
        let issued = self.client().issue_token(&issue).await;
        let token = issued.expect("a token").token;
        let request = self.join_request(&token, number.0 as u64);
        let joined = self.join(request).await.expect("joins");
        let master = joined.master.uuid;
        self.machines.push(Machine::new(number, joined.node, name, master, &self.environment));
        self.restart(number).await;
    }

    /// Wipes a machine's disks and re-adds it under its old name with a readd token. The machine's
    /// guests keep running, and its daemon is not started.
    ///
    /// # Panics
    /// If the cluster rejects the node.
    pub async fn readd(&mut self, machine: MachineNumber) -> JoinReply {
        self.crash(machine);
        self.machine_mut(machine).lose_disks();
        let mut issue = TokenIssue::new(node_name(machine), TOKEN_LIFETIME);
        issue.readd = Some(Box::default());
        let issued = self.client().issue_token(&issue).await;
        let token = issued.expect("a token").token;
        let request = self.join_request(&token, 1_000 + machine.0 as u64);
        let joined = self.join(request).await.expect("rejoins");
        self.machine_mut(machine).rejoin(&joined);
        joined
    }

    /// Builds the join request for `token`, with the key derived from the number `key`. The address
    /// is the one that the network assigns to the token's node.
    ///
    /// # Panics
    /// If `token` cannot be parsed.
    #[must_use]
    pub fn join_request(&self, token: &str, key: u64) -> Join {
        let token: JoinToken = token.parse().expect("a token");
        let hash = hex(&token.secret_hash());
        let node = self.state().tokens.get(&hash).map(|token| token.node);
        let node =
            node.unwrap_or_else(|| NodeUuid(derive_uuid(self.environment.seed, "stranger", key)));
        Join {
            secret: token.secret().to_vec(),
            csr: derive_bytes(self.environment.seed, "key", key).to_vec(),
            address: self.environment.network.addr(node.into()).to_string(),
            is_address_guessed: false,
            levels: STATE_LEVELS,
            existing_identity: None,
            cpu_level: 0,
        }
    }

    /// Sends a join request as a joining node would.
    ///
    /// # Errors
    /// The cluster's [`Fault`] if it rejects the request.
    ///
    /// # Panics
    /// If there is no reply.
    pub async fn join(&self, request: Join) -> Result<JoinReply, Fault> {
        let joiner = self.client_as(Role::Joiner, MachineNumber(1));
        let answer = joiner.ask(&cluster_path(), &request, JOIN_TIMEOUT).await.expect("an answer");
        joiner.die();
        answer
    }

    // ---- machines -------------------------------------------------------------------------

    /// The id of a node.
    #[must_use]
    pub fn node(&self, machine: MachineNumber) -> NodeUuid {
        self.machine(machine).node
    }

    /// The name of a node.
    #[must_use]
    pub fn name(&self, machine: MachineNumber) -> &NodeName {
        &self.machine(machine).name
    }

    /// The actor system of a running machine.
    ///
    /// # Panics
    /// If the machine is not running.
    #[must_use]
    pub fn system(&self, machine: MachineNumber) -> &System {
        let running = self.machine(machine).running.as_ref().expect("it was started");
        running.assembly.system()
    }

    /// The fake hook scripts of a machine.
    #[must_use]
    pub fn scripts(&self, machine: MachineNumber) -> &FakeScripts {
        &self.machine(machine).scripts
    }

    /// Crashes a machine's daemon, as a power cut would. Its guests keep running.
    pub fn crash(&mut self, machine: MachineNumber) {
        if let Some(watching) = self.monitor_tasks.remove(&machine) {
            watching.abort();
        }
        self.machine_mut(machine).crash();
    }

    /// Whether the machine is down.
    #[must_use]
    pub fn is_down(&self, machine: MachineNumber) -> bool {
        self.machine(machine).is_down()
    }

    /// Whether the machine was told to leave the cluster and has deleted its cluster state.
    #[must_use]
    pub fn has_left(&self, machine: MachineNumber) -> bool {
        let machine = self.machine(machine);
        let was_told_to_leave =
            machine.running.as_ref().is_some_and(|running| *running.left.borrow());
        was_told_to_leave && machine.is_forgotten()
    }

    /// The certificate authorities that the machine was last told to trust.
    #[must_use]
    pub fn trusted_cas(&self, machine: MachineNumber) -> String {
        self.machine(machine).trusted_bundle()
    }

    /// Boots a machine, crashing it first if it is running. Returns when the machine knows the
    /// leader, or after a timeout.
    ///
    /// # Panics
    /// If a component fails to start.
    pub async fn restart(&mut self, machine: MachineNumber) {
        self.boot(machine, None).await.expect("the machine starts");
        self.machine(machine).wait_for_leader().await;
    }

    /// Like [`Self::restart`], but does not wait for a leader, because other machines may be down.
    ///
    /// # Errors
    /// [`DaemonError`] if a component fails to start.
    pub async fn power_on(&mut self, machine: MachineNumber) -> Result<(), DaemonError> {
        self.boot(machine, None).await
    }

    /// Like [`Self::restart`], with a crash planned for this boot. Crash points are counted from
    /// its first flush.
    ///
    /// # Panics
    /// If a component fails to start although the machine has not crashed.
    pub async fn restart_with_crash(&mut self, plan: CrashPlan) {
        let booted = self.boot(plan.victim, Some(plan)).await;
        if !self.is_down(plan.victim) {
            booted.expect("a machine with power starts");
        }
        self.machine(plan.victim).wait_for_leader().await;
    }

    /// Like [`Self::restart`], for a machine that may refuse to start.
    ///
    /// # Errors
    /// [`DaemonError`] if a component fails to start.
    pub async fn try_restart(&mut self, machine: MachineNumber) -> Result<(), DaemonError> {
        self.boot(machine, None).await?;
        self.machine(machine).wait_for_leader().await;
        Ok(())
    }

    /// Installs a program version that supports these state levels. It runs from the next start.
    pub fn install_version(&mut self, machine: MachineNumber, levels: Levels) {
        self.machine_mut(machine).levels = levels;
    }

    /// Waits until Raft has `n_voters` voters and `n_learners` learners, and no change of role is
    /// pending. Carries out these changes, as a real daemon does automatically.
    ///
    /// # Panics
    /// On timeout.
    pub async fn wait_for_raft_members(&mut self, n_voters: usize, n_learners: usize) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let has_changed = self.change_roles().await;
            let leader = self.leader().and_then(|leader| self.store_of(leader));
            let has_members = leader.map(Store::members).is_some_and(|members| {
                let voter_counts: Vec<usize> = members.voters.iter().map(BTreeSet::len).collect();
                voter_counts == [n_voters] && members.learners.len() == n_learners
            });
            if has_members && !has_changed {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "there are not {n_voters} voters and {n_learners} more"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Runs a job that changes the roles of nodes, and carries out these changes meanwhile.
    ///
    /// # Panics
    /// If the job does not succeed in time.
    pub async fn run_role_change(&mut self, op: impl Into<OpRequest>) -> JobEnd {
        let client = self.client();
        let job = client.submit_one(op).await;
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !self.state().jobs[&job].status().is_final() {
            assert!(Instant::now() < deadline, "job {job} does not end");
            self.change_roles().await;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        client.wait(job).await.expect_success()
    }

    /// Lets the running machines take the roles that they were told to. Returns whether any had to.
    async fn change_roles(&mut self) -> bool {
        let running = self.machines.iter().filter(|machine| !machine.is_down());
        let pending = running.filter(|machine| machine.needs_role_change());
        let pending: Vec<MachineNumber> = pending.map(|machine| machine.number).collect();
        for machine in &pending {
            self.change_role(*machine).await.expect("the machine takes its role");
            self.machine(*machine).wait_for_leader().await;
        }
        !pending.is_empty()
    }

    /// Whether the machine was told to join or leave the Raft group, and has not done so yet.
    #[must_use]
    pub fn needs_role_change(&self, machine: MachineNumber) -> bool {
        self.machine(machine).needs_role_change()
    }

    /// Lets a running machine join or leave the Raft group if it was told to.
    ///
    /// # Errors
    /// [`DaemonError`] if the change is incomplete. The machine must then be restarted.
    pub async fn change_role(&mut self, machine: MachineNumber) -> Result<(), DaemonError> {
        let environment = self.environment.clone();
        self.machine_mut(machine).change_role(&environment).await?;
        if let Some(watching) = self.monitor_tasks.remove(&machine) {
            watching.abort();
        }
        if let Some(store) = self.machine(machine).store() {
            self.monitor_tasks.insert(machine, self.monitor.follow(store));
        }
        Ok(())
    }

    async fn boot(
        &mut self,
        machine: MachineNumber,
        plan: Option<CrashPlan>,
    ) -> Result<(), DaemonError> {
        self.crash(machine);
        // The tasks of the previous boot exit when they are next polled.
        tokio::time::sleep(Duration::from_millis(1)).await;
        let environment = self.environment.clone();
        let raft_members: Vec<NodeId> =
            self.machines.iter().filter(|machine| machine.holds_log).map(Machine::id).collect();
        self.machine_mut(machine).boot(&environment, plan, &raft_members).await?;
        if let Some(store) = self.machine(machine).store() {
            self.monitor_tasks.insert(machine, self.monitor.follow(store));
        }
        Ok(())
    }

    /// Starts counting crash points, and crashes the victim as `plan` says.
    ///
    /// # Panics
    /// If the victim is not running.
    pub fn arm(&self, plan: CrashPlan) {
        let running = self.machine(plan.victim).running.as_ref().expect("it was started");
        self.environment.schedule.arm(plan, running.power.clone());
    }

    /// Stops counting. Returns the crash points that were passed, and whether the crash happened.
    pub fn disarm(&self) -> (Vec<String>, bool) {
        self.environment.schedule.disarm()
    }

    pub(crate) fn machine(&self, machine: MachineNumber) -> &Machine {
        &self.machines[machine.0 - 1]
    }

    pub(crate) fn machine_mut(&mut self, machine: MachineNumber) -> &mut Machine {
        &mut self.machines[machine.0 - 1]
    }

    // ---- network, guests and disks --------------------------------------------------------

    /// The trace of all network events.
    #[must_use]
    pub fn trace(&self) -> Vec<TraceEvent> {
        self.environment.network.trace()
    }

    /// The samples of a network whose configuration keeps them.
    #[must_use]
    pub fn message_samples(&self) -> BTreeMap<String, gantry_link::sim::MessageSample> {
        self.environment.network.message_samples()
    }

    /// A digest of the network trace.
    #[must_use]
    pub fn trace_digest(&self) -> [u8; 32] {
        self.environment.network.trace_digest()
    }

    /// The fake hypervisor's guests on all machines.
    #[must_use]
    pub fn guests(&self) -> &FakeGuestStore {
        &self.environment.guests
    }

    /// The fake storage that holds the instances' disks.
    #[must_use]
    pub fn disks(&self) -> &FakeStore {
        &self.environment.disks
    }

    /// The out-of-band management, which works even if the daemons are down.
    #[must_use]
    pub fn oob_management(&self) -> &OobManagement {
        &self.environment.management
    }

    /// The receivers of notifications.
    #[must_use]
    pub fn receivers(&self) -> &gantry_sim::SimReceivers {
        &self.environment.receivers
    }

    /// The machines that hold the master IP address.
    #[must_use]
    pub fn machines_with_master_ip(&self) -> Vec<MachineNumber> {
        let up = self.environment.addresses.configured_addresses();
        let machines = self.machines.iter().filter(|machine| up.contains_key(&machine.node));
        machines.map(|machine| machine.number).collect()
    }

    /// Removes this network interface from all machines.
    pub fn lose_interface(&self, name: &str) {
        self.environment.addresses.lose_interface(name);
    }

    // ---- clients --------------------------------------------------------------------------

    /// An administrator's client at the first machine.
    #[must_use]
    pub fn client(&self) -> SimClient {
        self.client_at(MachineNumber(1))
    }

    /// An administrator's client at any machine.
    #[must_use]
    pub fn client_at(&self, entry_node: MachineNumber) -> SimClient {
        self.client_as(Role::Admin, entry_node)
    }

    /// A client with the given role, connected to `entry_node`.
    #[must_use]
    pub fn client_as(&self, role: Role, entry_node: MachineNumber) -> SimClient {
        let number = self.next_client.fetch_add(1, Ordering::Relaxed);
        let environment = &self.environment;
        let entry_node = self.machine(entry_node).id();
        let acknowledged = self.acknowledged_jobs.clone();
        SimClient::new(
            &environment.network,
            environment.seed,
            number,
            role,
            entry_node,
            acknowledged,
        )
    }

    /// A client with copies of the keys that `victim` had when the cluster was created.
    #[must_use]
    pub fn client_with_stolen_keys(
        &self,
        role: Role,
        victim: MachineNumber,
        entry_node: MachineNumber,
    ) -> SimClient {
        let thief = self.client_as(role, entry_node);
        let certificate =
            PresentedCertificate { subject: self.machine(victim).id().0, revision: 1 };
        self.environment.network.set_certificate(thief.id(), certificate);
        thief
    }

    /// The revocation list that a machine has received.
    #[must_use]
    pub fn revocation_list_of(&self, machine: MachineNumber) -> RevocationList {
        self.machine(machine).revocations.borrow().clone()
    }

    // ---- inspection -----------------------------------------------------------------------

    /// The running machine that is the Raft leader, if any. A leader that was cut off does not know
    /// yet that it has been replaced, so the highest term decides.
    #[must_use]
    pub fn leader(&self) -> Option<MachineNumber> {
        let leaders = self.machines.iter().filter_map(|machine| {
            let store = machine.store()?;
            let is_leader = *store.leadership().borrow() == Leadership::Leader;
            is_leader.then(|| (store.raft_term(), machine.number))
        });
        leaders.max_by_key(|(term, _)| *term).map(|(_, number)| number)
    }

    /// The store of a machine, if it is a running Raft member.
    #[must_use]
    pub fn store_of(&self, machine: MachineNumber) -> Option<&Store> {
        self.machine(machine).store()
    }

    /// The leader's store, or the first machine's if there is no leader.
    ///
    /// # Panics
    /// If that machine is down.
    #[must_use]
    pub fn store(&self) -> &Store {
        let leader = self.leader().unwrap_or(MachineNumber(1));
        self.machine(leader).store().expect("the leader has power")
    }

    /// The cluster state in [`Self::store`].
    ///
    /// # Panics
    /// If that machine is down.
    #[must_use]
    pub fn state(&self) -> Snapshot {
        self.store().snapshot()
    }

    /// The ids of all jobs whose submission was acknowledged to a testkit client.
    #[must_use]
    pub fn acknowledged_jobs(&self) -> BTreeSet<JobId> {
        self.acknowledged_jobs.lock().clone()
    }

    /// Waits for a condition.
    ///
    /// # Panics
    /// If it does not become true within twenty minutes of virtual time.
    pub async fn wait_until(&self, what: &str, mut holds: impl FnMut(&Self) -> bool) {
        let start = Instant::now();
        while !holds(self) {
            assert!(start.elapsed() < WAIT_TIMEOUT, "never: {what}");
            let interval = (start.elapsed() / 100).clamp(POLL_INTERVAL, LONG_POLL_INTERVAL);
            tokio::time::sleep(interval).await;
        }
    }

    /// Waits for a condition of the leader's state.
    ///
    /// # Panics
    /// As [`Self::wait_until`].
    pub async fn wait_for_state(&self, what: &str, mut holds: impl FnMut(&ClusterState) -> bool) {
        self.wait_until(what, |cluster| holds(&cluster.state())).await;
    }

    /// Waits until all jobs have ended and their actors have stopped.
    ///
    /// # Panics
    /// As [`Self::wait_until`].
    pub async fn wait_until_idle(&self) {
        self.wait_until("all jobs have ended", |cluster| {
            let leader = cluster.leader().unwrap_or(MachineNumber(1));
            let mut actors = cluster.system(leader).actors().into_iter();
            cluster.state().unfinished.is_empty() && !actors.any(|actor| actor.kind == "job")
        })
        .await;
    }
}
