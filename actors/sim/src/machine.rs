//! A simulated machine: its persistent state, and its daemon while that is running.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_daemon::{Assembly, CandidateParts, DaemonError, LogParts, NodeParts};
use gantry_engine::state::STATE_LEVELS;
use gantry_host::watchdog::Watchdog as _;
use gantry_host::{HookAction, ImagePaths, Inline, NodeResources};
use gantry_hv::HypervisorRegistry;
use gantry_hv::fake::{FakeGuestStore, FakeHypervisor};
use gantry_link::Link;
use gantry_link::sim::{SimConfig, SimNetwork};
use gantry_model::config::trust::RevocationList;
use gantry_model::errors::Fault;
use gantry_model::ids::{KeyGeneration, NodeUuid};
use gantry_model::levels::Levels;
use gantry_model::messages::{FollowMaster, JoinReply, MembershipStatus};
use gantry_model::names::NodeName;
use gantry_model::units::Timestamp;
use gantry_node::journal::Medium;
use gantry_node::{CrashPoints, CrashSpec, FakeScripts, FixedMachine, Membership, NodeConfig};
use gantry_runtime::Platform;
use gantry_storage::fake::{FakeStorage, FakeStore};
use gantry_storage::{Content, DisklessStorage, StorageRegistry};
use gantry_store::disk::{Disk, FaultyDisk};
use gantry_store::{DiskKind, RaftThread, Store};
use gantry_wire::{BootId, NodeId, Role};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::addresses::Addresses;
use super::authority::SimAuthority;
use super::crash::{CrashPlan, CrashSchedule};
use super::disk::{DiskUse, SimDisk};
use super::files::SimFiles;
use super::management::OobManagement;
use super::power::PowerSwitch;
use super::receivers::SimReceivers;
use super::seeds::{derive_seed, derive_uuid};
use super::watchdog::SimWatchdog;

/// The number of a machine, from 1 as in the node names. Machine 1 is the first Raft member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MachineNumber(pub usize);

/// The environment that all machines of a simulated cluster share.
#[derive(Clone)]
pub struct SimEnvironment {
    pub seed: u64,
    /// The cluster's `candidate_pool_size`.
    pub candidate_pool_size: u32,
    pub started_at: Instant,
    pub network: SimNetwork,
    pub guests: FakeGuestStore,
    pub disks: FakeStore,
    pub management: OobManagement,
    pub addresses: Addresses,
    pub receivers: SimReceivers,
    pub schedule: CrashSchedule,
    /// Without this, the machines have no files, and their disks hold no data.
    pub files: Option<SimFiles>,
}

impl SimEnvironment {
    /// Creates a network and an empty fake hypervisor and storage, whose effects are crash points.
    #[must_use]
    pub fn new(seed: u64, candidate_pool_size: u32, config: SimConfig) -> Self {
        let schedule = CrashSchedule::default();
        let guests = FakeGuestStore::in_memory();
        let disks = FakeStore::in_memory();
        let guest_schedule = schedule.clone();
        guests.injector().set_crash_hook(Some(Arc::new(move |effect, point| {
            guest_schedule.pass_effect_point(&effect, point)
        })));
        let disk_schedule = schedule.clone();
        disks.injector().set_crash_hook(Some(Arc::new(move |effect, point| {
            disk_schedule.pass_effect_point(&effect, point)
        })));
        let network = SimNetwork::new(seed, config);
        let started_at = Instant::now();
        let management = OobManagement::new(&guests, &disks);
        let addresses = Addresses::default();
        Self {
            seed,
            candidate_pool_size,
            started_at,
            network,
            guests,
            disks,
            management,
            addresses,
            receivers: SimReceivers::default(),
            schedule,
            files: None,
        }
    }
}

/// A simulated machine with its disks.
pub struct Machine {
    pub number: MachineNumber,
    pub node: NodeUuid,
    pub name: NodeName,
    /// The master according to this machine.
    master: NodeUuid,
    /// Whether the machine is a Raft member.
    pub holds_log: bool,
    /// Whether its log has been open while other nodes could reach the machine.
    log_in_use: bool,
    /// Whether the leader wants the machine to be a Raft member; see [`Machine::change_role`].
    should_hold_log: Arc<AtomicBool>,
    /// Whether the running daemon acts as a Raft member. `None` while that is changing.
    acts_as_member: Arc<Mutex<Option<bool>>>,
    /// The state levels that the installed program version supports.
    pub levels: Levels,
    /// Memory and CPUs. Changes take effect at the next boot.
    pub resources: NodeResources,
    pub watchdog: SimWatchdog,
    log: SimDisk,
    journal: SimDisk,
    boots: u64,
    forgotten: Arc<AtomicBool>,
    trusted_bundle: Arc<Mutex<String>>,
    /// The scripts that an operator has installed on the machine.
    pub scripts: FakeScripts,
    /// The revocation list that the machine has received.
    pub revocations: watch::Sender<RevocationList>,
    /// The link to other nodes, while the daemon is running.
    link: Arc<Mutex<Option<Arc<dyn Link>>>>,
    /// The crash point at which the node agent crashes next.
    agent_crash: Arc<Mutex<Option<CrashSpec>>>,
    pub running: Option<RunningDaemon>,
}

/// One run of a machine's daemon.
pub struct RunningDaemon {
    pub assembly: Assembly,
    pub power: PowerSwitch,
    pub left: watch::Receiver<bool>,
}

impl Drop for RunningDaemon {
    fn drop(&mut self) {
        // Break reference cycles, because one process runs hundreds of daemons.
        self.assembly.system().release_resources();
    }
}

impl Machine {
    pub fn new(
        number: MachineNumber,
        node: NodeUuid,
        name: NodeName,
        master: NodeUuid,
        env: &SimEnvironment,
    ) -> Self {
        let disk = |used_for| SimDisk {
            machine: number,
            used_for,
            inner: FaultyDisk::in_memory(),
            schedule: env.schedule.clone(),
        };
        Self {
            number,
            node,
            watchdog: SimWatchdog::new(name.as_str(), &env.management),
            name,
            master,
            holds_log: node == master,
            log_in_use: false,
            should_hold_log: Arc::new(AtomicBool::new(node == master)),
            acts_as_member: Arc::default(),
            levels: STATE_LEVELS,
            resources: NodeResources {
                memory_total_bytes: 64 << 30,
                memory_available_bytes: 48 << 30,
                cpus: 8,
                boot_time_seconds: 1_577_836_000,
                ..NodeResources::default()
            },
            log: disk(DiskUse::Log),
            journal: disk(DiskUse::Journal),
            boots: 0,
            forgotten: Arc::default(),
            trusted_bundle: Arc::default(),
            scripts: FakeScripts::default(),
            revocations: watch::Sender::default(),
            link: Arc::default(),
            agent_crash: Arc::default(),
            running: None,
        }
    }

    pub fn id(&self) -> NodeId {
        self.node.into()
    }

    /// Returns the settings for opening or creating this machine's log.
    pub fn log_parts(&self) -> LogParts {
        LogParts {
            dir: PathBuf::from(format!("simulated-{}", self.name)),
            in_use: self.log_in_use,
            disk: DiskKind::Backend(Arc::new(self.log.clone())),
            thread: RaftThread::Caller,
            levels: self.levels,
        }
    }

    fn candidate_parts(&self, env: &SimEnvironment) -> CandidateParts {
        CandidateParts {
            log: self.log_parts(),
            signer: Arc::new(SimAuthority),
            notification_sender: Arc::new(env.receivers.clone()),
            acme_client: Arc::new(crate::acme::UnreachableCa),
        }
    }

    fn role(&self) -> Role {
        if self.holds_log { Role::Candidate } else { Role::Node }
    }

    fn erase_log(&self) {
        self.log.inner.erase().expect("a medium in memory does not fail");
    }

    /// Creates the platform for the next boot, with its wall clock at the current simulated time.
    pub fn create_boot_platform(&mut self, env: &SimEnvironment) -> Platform {
        self.boots += 1;
        let seed = derive_seed(env.seed, self.name.as_str(), self.boots);
        let platform = Platform::simulated(seed);
        let elapsed_us = i64::try_from(env.started_at.elapsed().as_micros()).unwrap_or(i64::MAX);
        if let Some(sim) = platform.sim_node() {
            sim.jump_clock(elapsed_us);
        }
        platform
    }

    /// Starts the daemon and gives it the addresses of the Raft `members`.
    pub async fn boot(
        &mut self,
        env: &SimEnvironment,
        plan: Option<CrashPlan>,
        members: &[NodeId],
    ) -> Result<(), DaemonError> {
        let platform = self.create_boot_platform(env);
        let boot = BootId(derive_uuid(env.seed, "boot", self.boots * 1000 + self.number.0 as u64));
        let power = PowerSwitch {
            network: env.network.clone(),
            node: self.id(),
            sim: platform.sim_node().expect("the platform is simulated"),
            disks: [self.log.inner.clone(), self.journal.inner.clone()],
        };
        env.management.mark_powered_on(self.name.as_str(), power.clone());
        if let Some(plan) = plan {
            env.schedule.arm(plan, power.clone());
        }
        let (leave, left) = watch::channel(false);
        if !self.holds_log {
            // A demotion may have been interrupted.
            self.erase_log();
        }
        *self.acts_as_member.lock() = Some(self.holds_log);
        let candidate = self.holds_log.then(|| self.candidate_parts(env));
        let master = watch::Sender::new(self.master);
        let parts = NodeParts {
            platform,
            node: self.node,
            boot,
            master: master.clone(),
            candidate,
            node_config: self.node_config(env, &power, leave.clone(), master),
            leave,
            revocations: self.revocations.subscribe(),
        };
        let assembly = Assembly::start(parts).await?;
        let link = env.network.start(self.id(), self.role(), boot, assembly.system().inbound());
        for other in members.iter().filter(|other| **other != self.id()) {
            link.add_peer(*other, vec![env.network.addr(*other)]);
        }
        self.log_in_use = self.holds_log;
        let running = self.running.insert(RunningDaemon { assembly, power, left });
        let link: Arc<dyn Link> = Arc::new(link);
        *self.link.lock() = Some(link.clone());
        running.assembly.connect(link);
        Ok(())
    }

    /// Waits until the daemon knows the leader, or has given up waiting for one.
    pub async fn wait_for_leader(&self) {
        if let Some(running) = &self.running {
            running.assembly.wait_for_leader().await;
        }
    }

    fn node_config(
        &self,
        env: &SimEnvironment,
        power: &PowerSwitch,
        leave: watch::Sender<bool>,
        master: watch::Sender<NodeUuid>,
    ) -> NodeConfig {
        let journal = self.journal.clone();
        let open = move || journal.open_log().expect("a medium in memory does not fail");
        let hypervisor = FakeHypervisor::new(&env.guests, self.name.as_str());
        let storage = FakeStorage::new(&env.disks, self.name.as_str());
        let mirrored = FakeStorage::mirrored(&env.disks, self.name.as_str());
        let mut backends = StorageRegistry::new()
            .with(Arc::new(DisklessStorage))
            .with(Arc::new(storage))
            .with(Arc::new(mirrored));
        let mut state_dir = PathBuf::from(format!("/simulated/{}", self.name));
        if let Some(files) = &env.files {
            backends = files.add_backends(backends);
            state_dir = files.create_state_dir(&self.name);
        }
        NodeConfig {
            name: self.name.clone(),
            journal: Medium::Backend(format!("{}.journal", self.name).into(), Arc::new(open)),
            hypervisors: HypervisorRegistry::new().with(Arc::new(hypervisor)),
            storage: backends,
            machine: Arc::new(FixedMachine(self.resources)),
            watchdog: Arc::new(self.watchdog.clone()),
            membership: Arc::new(SimMembership {
                acts_as_member: self.acts_as_member.clone(),
                should_hold_log: self.should_hold_log.clone(),
                master,
                forgotten: self.forgotten.clone(),
                trusted_bundle: self.trusted_bundle.clone(),
                link: self.link.clone(),
                revocations: self.revocations.clone(),
                leave,
            }),
            programs: Arc::new(env.management.clone()),
            can_download: false,
            master_address: Arc::new(env.addresses.for_machine(self.node)),
            scripts: Arc::new(self.scripts.clone()),
            state_dir,
            content: Content::new(Arc::new(Inline), ImagePaths::allow_all()),
            crash_points: self.crash_points(power.clone()),
        }
    }

    /// Returns the hook that crashes the node agent once, at the planned point of a call.
    fn crash_points(&self, power: PowerSwitch) -> CrashPoints {
        let planned = self.agent_crash.clone();
        CrashPoints::new(move |at, call| {
            let mut planned = planned.lock();
            if *planned != Some(CrashSpec { call, at }) {
                return HookAction::Continue;
            }
            *planned = None;
            power.cut();
            HookAction::Hang
        })
    }

    pub fn set_flush_delay(&self, duration: Duration) {
        self.log.inner.set_sync_delay(duration);
    }

    pub fn fill_log_disk(&self, bytes: Option<u64>) {
        self.log.inner.fill_up(bytes);
    }

    pub fn crash_agent_at(&self, spec: CrashSpec) {
        *self.agent_crash.lock() = Some(spec);
    }

    pub fn cancel_agent_crash(&self) {
        *self.agent_crash.lock() = None;
    }

    /// Whether the machine was told to join or leave the Raft group, and has not done so yet.
    pub fn needs_role_change(&self) -> bool {
        !self.is_forgotten() && self.should_hold_log.load(Ordering::Acquire) != self.holds_log
    }

    /// Takes the role that the leader has requested, in the same steps as a real daemon. A machine
    /// that is not running takes it at its next boot.
    ///
    /// # Errors
    /// [`DaemonError`] if the change is incomplete. The machine must then be booted again.
    pub async fn change_role(&mut self, env: &SimEnvironment) -> Result<(), DaemonError> {
        if !self.needs_role_change() {
            return Ok(());
        }
        self.holds_log = !self.holds_log;
        self.log_in_use = false;
        *self.acts_as_member.lock() = None;
        let id = self.id();
        let role = self.role();
        let parts = self.candidate_parts(env);
        let Some(running) = &mut self.running else { return Ok(()) };
        if self.holds_log {
            let member = running.assembly.open_new_log(parts).await?;
            self.log_in_use = true;
            running.assembly.join_raft(member)?;
            env.network.change_role(id, role);
        } else {
            env.network.change_role(id, role);
            running.assembly.leave_raft().await?;
            self.erase_log();
        }
        *self.acts_as_member.lock() = Some(self.holds_log);
        Ok(())
    }

    /// Erases the log and the journal.
    pub fn lose_disks(&mut self) {
        self.log_in_use = false;
        self.log.inner = FaultyDisk::in_memory();
        self.journal.inner = FaultyDisk::in_memory();
    }

    /// Adopts the settings with which the machine rejoins the cluster, from the next boot on.
    pub fn rejoin(&mut self, joined: &JoinReply) {
        self.master = joined.master.uuid;
        self.revocations.send_replace(joined.revocations.clone());
        self.holds_log = joined.is_raft_member;
        self.should_hold_log.store(joined.is_raft_member, Ordering::Release);
    }

    /// Cuts the power if the machine is running, and drops the daemon.
    pub fn crash(&mut self) {
        let Some(running) = self.running.take() else { return };
        running.power.cut();
        self.watchdog.close();
        if let Some(store) = running.assembly.store() {
            store.abort();
        }
    }

    pub fn is_down(&self) -> bool {
        self.running.as_ref().is_none_or(|running| running.power.is_cut())
    }

    pub fn store(&self) -> Option<&Store> {
        let running = self.running.as_ref().filter(|running| !running.power.is_cut())?;
        running.assembly.store()
    }

    /// Returns the CA bundle that the machine was last told to trust.
    pub fn trusted_bundle(&self) -> String {
        self.trusted_bundle.lock().clone()
    }

    pub fn is_forgotten(&self) -> bool {
        self.forgotten.load(Ordering::Acquire)
    }
}

/// The cluster membership of a simulated machine, kept in memory.
struct SimMembership {
    acts_as_member: Arc<Mutex<Option<bool>>>,
    should_hold_log: Arc<AtomicBool>,
    master: watch::Sender<NodeUuid>,
    forgotten: Arc<AtomicBool>,
    /// The trusted CA bundle.
    trusted_bundle: Arc<Mutex<String>>,
    link: Arc<Mutex<Option<Arc<dyn Link>>>>,
    revocations: watch::Sender<RevocationList>,
    leave: watch::Sender<bool>,
}

impl Membership for SimMembership {
    fn forget(&self) -> BoxFuture<'_, Result<(), Fault>> {
        self.forgotten.store(true, Ordering::Release);
        Box::pin(std::future::ready(Ok(())))
    }

    fn is_forgotten(&self) -> BoxFuture<'_, Result<bool, Fault>> {
        Box::pin(std::future::ready(Ok(self.forgotten.load(Ordering::Acquire))))
    }

    fn trust<'a>(&'a self, bundle: &'a str) -> BoxFuture<'a, Result<(), Fault>> {
        *self.trusted_bundle.lock() = bundle.to_owned();
        Box::pin(std::future::ready(Ok(())))
    }

    /// Does nothing, because the simulated network has no certificates.
    fn renew_certificate(&self) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn is_renewed<'a>(
        &'a self,
        _authority: &'a str,
        _issued_from: Timestamp,
    ) -> BoxFuture<'a, Result<bool, Fault>> {
        Box::pin(std::future::ready(Ok(true)))
    }

    /// Every Raft member has the key at once, because the fake CA derives it from the generation.
    fn follow_master(&self, order: FollowMaster) -> BoxFuture<'_, Result<MembershipStatus, Fault>> {
        let FollowMaster { master, address, is_raft_member, revocations, .. } = order;
        let link = self.link.lock().clone();
        if let (Some(link), Ok(address)) = (link, address.parse()) {
            link.add_peer(master.into(), vec![address]);
        }
        self.master.send_replace(master);
        self.revocations.send_replace(revocations);
        self.should_hold_log.store(is_raft_member, Ordering::Release);
        let acts_as_member = *self.acts_as_member.lock();
        let has_log = acts_as_member == Some(true);
        Box::pin(std::future::ready(Ok(MembershipStatus {
            is_raft_member: has_log,
            key: has_log.then_some(KeyGeneration(u64::MAX)),
            is_changing: acts_as_member != Some(is_raft_member),
        })))
    }

    fn on_left(&self) {
        self.leave.send_replace(true);
    }
}
