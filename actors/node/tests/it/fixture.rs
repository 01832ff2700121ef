//! The test fixture: a node agent on a simulated platform, with guests and disks that outlive it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_host::{Blocking, ImagePaths, Inline, NodeResources};
use gantry_hv::fake::{FakeGuestStore, FakeHypervisor};
use gantry_hv::{Hypervisor, HypervisorRegistry};
use gantry_model::config::{DiskLocation, DiskMode, DiskTemplate, GuestSpec, Replica, Volume};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::hooks::{HOOKS_TIMEOUT, HookPhase};
use gantry_model::ids::{
    DiskUuid, InstanceUuid, JobAttempt, JobId, MasterTerm, NodeUuid, Revision, RunEpoch,
};
use gantry_model::jobs::steps::{Direction, StepId};
use gantry_model::messages::ReportAnswer;
use gantry_model::messages::{
    CallNode, ConfirmMaster, FollowMaster, LocalAction, LocalReportAck, MembershipStatus,
    ReplicaReportAck, ReplicaVerdict, Report, ReportAck, ReportLocal, ReportReplicas, cluster_path,
};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::params::{FakeParams, HypervisorKind};
use gantry_model::rpc::calls::{
    CallOutcome, DiskRename, InstanceMigrate, InstanceReboot, InstanceStart, InstanceStop,
    MigrationLimits, NodeCall, NodeRunHooks,
};
use gantry_model::rpc::report::{GuestReport, NodeInfo, ReportEvent, UnreadableGuest};
use gantry_model::units::{MiB, Millis, Timestamp};
use gantry_node::{
    CrashPoints, FakeScripts, FixedMachine, Membership, NodeAgent, NodeConfig, PlatformBlocking,
};
use gantry_runtime::{
    Actor, Context, Handler, Platform, Protocol, Reply, SimNode, SpawnOptions, System, SystemConfig,
};
use gantry_storage::conformance::bootable_image;
use gantry_storage::fake::{FakeStorage, FakeStore};
use gantry_storage::{Content, DisklessStorage, FileStorage, StorageRegistry};
use gantry_wire::{AskError, BootId, Message};
use parking_lot::Mutex;
use uuid::Uuid;

use crate::faulty::FaultyDisk;
use crate::oob::FakeBmc;

pub(crate) const NODE: NodeUuid = NodeUuid(Uuid::from_u128(0xa));
pub(crate) const WEB1: InstanceUuid = InstanceUuid(Uuid::from_u128(0x1));

/// The state that survives restarts of the agent.
pub(crate) struct Fixture {
    pub(crate) dir: tempfile::TempDir,
    pub(crate) guest_store: FakeGuestStore,
    /// A hypervisor of another kind, which the node has besides the fake one.
    pub(crate) second_hypervisor: Option<Arc<dyn Hypervisor>>,
    pub(crate) store: FakeStore,
    /// The disk template of the instance.
    pub(crate) template: DiskTemplate,
    pub(crate) membership: FakeMembership,
    pub(crate) leader: Leader,
    /// The out-of-band management of another machine.
    pub(crate) management: FakeBmc,
    pub(crate) scripts: FakeScripts,
    /// The disk of the journal, if it is not a file in `dir`.
    pub(crate) journal: Option<FaultyDisk>,
    /// The threads of the backend for `sharedfile`, if they are not the platform's.
    pub(crate) shared_blocking: Option<Arc<dyn Blocking>>,
    pub(crate) boots: AtomicU64,
    /// Runs the I/O of copies and backups.
    pub(crate) blocking: Arc<dyn Blocking>,
}

/// One run of the agent.
pub(crate) struct Node {
    pub(crate) system: System,
    pub(crate) agent: NodeAgent,
    sim: SimNode,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("image"), bootable_image(b'i', 512)).expect("written");
        Self {
            dir,
            guest_store: FakeGuestStore::in_memory(),
            second_hypervisor: None,
            store: FakeStore::in_memory(),
            template: DiskTemplate::File,
            membership: FakeMembership::default(),
            leader: Leader::default(),
            management: FakeBmc::default(),
            scripts: FakeScripts::default(),
            journal: None,
            shared_blocking: None,
            boots: AtomicU64::new(1),
            blocking: Arc::new(Inline),
        }
    }

    pub(crate) fn image(&self) -> PathBuf {
        self.dir.path().join("image")
    }

    pub(crate) fn file_dir(&self) -> PathBuf {
        self.dir.path().join("disks")
    }

    pub(crate) fn shared_dir(&self) -> PathBuf {
        self.dir.path().join("shared")
    }

    /// The path of the only instance's disk, if it is a file.
    pub(crate) fn disk_path(&self) -> PathBuf {
        let directory = match self.template {
            DiskTemplate::SharedFile => self.shared_dir(),
            _ => self.file_dir(),
        };
        directory.join("web1/disk0")
    }

    /// Starts the agent.
    pub(crate) async fn boot(&self) -> Node {
        self.boot_with(|_| CrashPoints::none()).await
    }

    /// Starts the agent with crash points. `crash` gets the simulated node, to cut its power.
    pub(crate) async fn boot_with(&self, crash: impl FnOnce(SimNode) -> CrashPoints) -> Node {
        let boot = self.boots.fetch_add(1, Ordering::Relaxed);
        let platform = Platform::simulated(boot);
        let sim = platform.sim_node().expect("simulated");
        let config = SystemConfig { node: NODE.into(), boot: BootId(Uuid::from_u128(boot.into())) };
        let system = System::new(platform.clone(), config);
        let leader = self.leader.clone();
        system
            .spawn(cluster_path(), SpawnOptions::default(), move || leader.clone())
            .expect("the leader");
        let config = self.config(&platform, crash(sim.clone()));
        let journal = NodeAgent::open_journal(&system, &config).await.expect("opens");
        let node_agent = NodeAgent::start(&system, config, journal).await.expect("starts");
        Node { system, agent: node_agent, sim }
    }

    fn config(&self, platform: &Platform, crash_points: CrashPoints) -> NodeConfig {
        let blocking: Arc<dyn Blocking> = Arc::new(PlatformBlocking::new(platform.clone()));
        let file = FileStorage::new(self.file_dir(), blocking.clone()).expect("absolute");
        let blocking = self.shared_blocking.clone().unwrap_or(blocking);
        let shared = FileStorage::shared(self.shared_dir(), blocking).expect("absolute");
        let storage = StorageRegistry::new()
            .with(Arc::new(DisklessStorage))
            .with(Arc::new(file))
            .with(Arc::new(shared))
            .with(Arc::new(FakeStorage::new(&self.store, "node1")))
            .with(Arc::new(FakeStorage::mirrored(&self.store, "node1")));
        let mut hypervisors = HypervisorRegistry::new()
            .with(Arc::new(FakeHypervisor::new(&self.guest_store, "node1")));
        if let Some(second) = &self.second_hypervisor {
            hypervisors = hypervisors.with(Arc::clone(second));
        }
        let name = NodeName::new("node1.example").expect("valid");
        let machine = NodeResources {
            memory_total_bytes: 1 << 34,
            memory_available_bytes: 1 << 33,
            cpus: 4,
            boot_time_seconds: 1_700_000_000,
            boot_id: 0xb007,
            cpu_sockets: 2,
            numa_nodes: 1,
            memory_huge_free_bytes: 0,
        };
        let membership = Arc::new(self.membership.clone());
        let config = NodeConfig::new(name, self.dir.path(), hypervisors, storage, membership);
        let journal = self.journal.as_ref().map(FaultyDisk::medium);
        NodeConfig {
            machine: Arc::new(FixedMachine(machine)),
            programs: Arc::new(self.management.clone()),
            can_download: false,
            content: Content::new(Arc::clone(&self.blocking), ImagePaths::allow_all()),
            crash_points,
            scripts: Arc::new(self.scripts.clone()),
            journal: journal.unwrap_or(config.journal),
            ..config
        }
    }

    /// Asserts that no effect happened twice.
    pub(crate) async fn assert_no_violation(&self) {
        let guests = self.guest_store.violations().await.expect("readable");
        let disks = self.store.violations().await.expect("readable");
        assert_eq!((guests, disks), (Vec::new(), Vec::new()));
    }

    /// The epochs of the existing guests.
    pub(crate) async fn running_epochs(&self) -> Vec<RunEpoch> {
        let running = self.guest_store.list_guests().await.expect("readable");
        running.iter().map(|guest| guest.epoch).collect()
    }
}

impl Node {
    /// Sends a call as the leader does.
    pub(crate) async fn call(
        &self,
        message: &CallNode,
    ) -> Result<Result<CallOutcome, Fault>, AskError> {
        let path = message.call.target().path(NODE);
        let actor = self.system.actor_ref::<CallNode>(path);
        actor.ask(message.clone(), message.call.timeout()).await
    }

    /// Sends a call that must succeed.
    pub(crate) async fn call_ok(&self, message: &CallNode) -> CallOutcome {
        self.call(message).await.expect("answered").expect("done")
    }

    /// Sends a call that must be refused or fail.
    pub(crate) async fn call_err(&self, message: &CallNode) -> Fault {
        self.call(message).await.expect("answered").expect_err("failed")
    }

    /// Sends any other message to an actor of the node.
    pub(crate) async fn ask<M: Message>(
        &self,
        path: gantry_wire::ActorPath,
        message: M,
    ) -> M::Reply {
        let actor = self.system.actor_ref::<M>(path);
        actor.ask(message, Duration::from_secs(60)).await.expect("answered")
    }

    /// Crashes the agent. Its guests keep running.
    pub(crate) async fn crash(self) {
        self.sim.crash();
        drop(self);
        // The task group is dropped when it is polled next.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Waits for a condition, for at most an hour of simulated time.
pub(crate) async fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    for _ in 0..36_000 {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("never: {what}");
}

/// The CA that issues the node's certificates.
pub(crate) const AUTHORITY: &str = "authority";

/// An in-memory [`Membership`].
#[derive(Clone, Default)]
pub(crate) struct FakeMembership {
    forgotten: Arc<AtomicU64>,
    renewed: Arc<AtomicU64>,
    pub(crate) trusted_bundle: Arc<Mutex<String>>,
    /// Makes the next `forget` panic.
    pub(crate) panics: Arc<AtomicBool>,
    pub(crate) has_left: Arc<AtomicBool>,
}

impl FakeMembership {
    /// How many times the certificate was renewed.
    pub(crate) fn times_renewed(&self) -> u64 {
        self.renewed.load(Ordering::Relaxed)
    }

    /// How many times the identity was deleted.
    pub(crate) fn times_forgotten(&self) -> u64 {
        self.forgotten.load(Ordering::Relaxed)
    }
}

impl Membership for FakeMembership {
    fn forget(&self) -> BoxFuture<'_, Result<(), Fault>> {
        assert!(!self.panics.swap(false, Ordering::Relaxed), "on purpose");
        self.forgotten.fetch_add(1, Ordering::Relaxed);
        async { Ok(()) }.boxed()
    }

    fn is_forgotten(&self) -> BoxFuture<'_, Result<bool, Fault>> {
        let is_forgotten = self.times_forgotten() > 0;
        async move { Ok(is_forgotten) }.boxed()
    }

    fn trust<'a>(&'a self, bundle: &'a str) -> BoxFuture<'a, Result<(), Fault>> {
        *self.trusted_bundle.lock() = bundle.to_owned();
        async { Ok(()) }.boxed()
    }

    fn renew_certificate(&self) -> BoxFuture<'_, Result<(), Fault>> {
        self.renewed.fetch_add(1, Ordering::Relaxed);
        async { Ok(()) }.boxed()
    }

    fn is_renewed<'a>(
        &'a self,
        authority: &'a str,
        _issued_from: Timestamp,
    ) -> BoxFuture<'a, Result<bool, Fault>> {
        let is_renewed = authority == AUTHORITY && self.times_renewed() > 0;
        async move { Ok(is_renewed) }.boxed()
    }

    fn follow_master(&self, order: FollowMaster) -> BoxFuture<'_, Result<MembershipStatus, Fault>> {
        async move {
            Ok(MembershipStatus {
                is_raft_member: order.is_raft_member,
                key: None,
                is_changing: false,
            })
        }
        .boxed()
    }

    fn on_left(&self) {
        self.has_left.store(true, Ordering::Relaxed);
    }
}

/// The leader's observed state of the node.
#[derive(Debug, Default)]
pub(crate) struct ObservedState {
    pub(crate) boot: Option<BootId>,
    pub(crate) next: u64,
    pub(crate) info: NodeInfo,
    pub(crate) guests: BTreeMap<InstanceUuid, GuestReport>,
    pub(crate) unreadable: Vec<UnreadableGuest>,
    /// Every event that was applied.
    pub(crate) applied: Vec<ReportEvent>,
    /// Whether the leader can act as the master.
    pub(crate) is_master: bool,
    /// How long a report takes to arrive.
    pub(crate) report_delay: Option<Duration>,
    /// The local overrides that the node last reported.
    pub(crate) local_actions: Vec<LocalAction>,
    /// Instances that belong to another node.
    pub(crate) foreign_instances: Vec<InstanceUuid>,
}

/// A fake `/cluster` actor that handles only the node's reports.
#[derive(Clone, Default)]
pub(crate) struct Leader(pub(crate) Arc<Mutex<ObservedState>>);

impl Leader {
    pub(crate) fn with_state<T>(&self, access: impl FnOnce(&mut ObservedState) -> T) -> T {
        access(&mut self.0.lock())
    }

    /// The epoch of a guest in the observed state.
    pub(crate) fn epoch(&self, instance: InstanceUuid) -> Option<RunEpoch> {
        self.with_state(|state| state.guests.get(&instance).map(|report| report.epoch))
    }
}

impl Actor for Leader {
    const KIND: &'static str = "cluster";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
            .on::<Report>()
            .on::<ConfirmMaster>()
            .on::<ReportLocal>()
            .on::<ReportReplicas>()
    }
}

impl Handler<Report> for Leader {
    fn handle(
        &mut self,
        report: Report,
        reply: Reply<Result<ReportAnswer, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        assert_eq!(report.node, NODE);
        let apply = move |leader: &mut Self, _: &mut Context<Self>| {
            let ack = leader.with_state(|state| state.apply(report));
            reply.send(Ok(ReportAnswer { ack, transfer_bandwidth: MiB(0) }));
        };
        match self.with_state(|state| state.report_delay) {
            Some(delay) => ctx.after(delay, apply).detach(),
            None => apply(self, ctx),
        }
    }
}

impl Handler<ReportReplicas> for Leader {
    fn handle(
        &mut self,
        report: ReportReplicas,
        reply: Reply<Result<ReplicaReportAck, Fault>>,
        _: &mut Context<Self>,
    ) {
        let verdicts = vec![ReplicaVerdict::Recorded; report.replicas.len()];
        reply.send(Ok(ReplicaReportAck {
            revision: report.seen_after,
            wants_fencing: false,
            verdicts,
        }));
    }
}

impl Handler<ConfirmMaster> for Leader {
    fn handle(
        &mut self,
        _: ConfirmMaster,
        reply: Reply<Result<NodeName, Fault>>,
        _: &mut Context<Self>,
    ) {
        reply.send(if self.with_state(|state| state.is_master) {
            Ok(NodeName::new("node9.example").expect("valid"))
        } else {
            Err(Fault::new(FaultCode::NotMaster, "no quorum"))
        });
    }
}

impl Handler<ReportLocal> for Leader {
    fn handle(
        &mut self,
        report: ReportLocal,
        reply: Reply<Result<LocalReportAck, Fault>>,
        _: &mut Context<Self>,
    ) {
        assert_eq!(report.node, NODE);
        reply.send(Ok(self.with_state(|state| {
            state.local_actions = report.actions;
            let mut left = report.known;
            left.retain(|(instance, _)| state.foreign_instances.contains(instance));
            LocalReportAck { term: MasterTerm(9), left, obsolete_memory: Vec::new() }
        })));
    }
}

impl ObservedState {
    fn apply(&mut self, report: Report) -> ReportAck {
        for (number, event) in (report.first..).zip(report.events) {
            let known = self.boot == Some(report.boot);
            if known && number < self.next {
                continue;
            }
            match &event {
                ReportEvent::Full { info, guests, unreadable } => {
                    self.boot = Some(report.boot);
                    self.unreadable = unreadable.clone();
                    self.info = info.clone();
                    self.guests =
                        guests.iter().map(|guest| (guest.instance, guest.clone())).collect();
                }
                _ if !known => return ReportAck::Full,
                _ if number > self.next => break,
                ReportEvent::Info(info) => self.info = info.clone(),
                ReportEvent::Guest(guest) => {
                    self.guests.insert(guest.instance, guest.clone());
                }
                ReportEvent::Gone { instance, .. } => drop(self.guests.remove(instance)),
            }
            self.applied.push(event);
            self.next = number + 1;
        }
        ReportAck::Next(self.next)
    }
}

pub(crate) fn step(seq: u32) -> StepId {
    StepId { job: JobId(1), op_idx: 0, seq, direction: Direction::Forward }
}

/// A call in master term 1, attempt 1.
pub(crate) fn message(seq: u32, call: impl Into<NodeCall>) -> CallNode {
    CallNode {
        step: step(seq),
        term: MasterTerm(1),
        attempt: JobAttempt(1),
        oldest_unfinished_job: JobId(0),
        revision: Revision(0),
        transfer_bandwidth: MiB(0),
        call: call.into(),
    }
}

/// The same call, resent by the job's next attempt in the next master term.
pub(crate) fn resent_message(message: &CallNode) -> CallNode {
    CallNode { term: message.term.next(), attempt: message.attempt.next(), ..message.clone() }
}

pub(crate) fn disk(fixture: &Fixture) -> Volume {
    let path = fixture.disk_path().to_str().expect("plain").to_owned();
    let location = match fixture.template {
        DiskTemplate::File => DiskLocation::File { path },
        DiskTemplate::SharedFile => DiskLocation::SharedFile { path },
        DiskTemplate::Fake => DiskLocation::Fake,
        DiskTemplate::FakeMirrored => DiskLocation::FakeMirrored,
        _ => panic!("no disks of this kind here"),
    };
    Volume {
        uuid: DiskUuid(Uuid::from_u128(0xd)),
        instance: WEB1,
        index: 0,
        size: MiB(1),
        mode: DiskMode::Rw,
        replica: None,
        firmware: None,
        location,
    }
}

/// The same disk, larger.
pub(crate) fn grown_disk(fixture: &Fixture) -> Volume {
    Volume { size: MiB(3), ..disk(fixture) }
}

/// A mirrored disk with one replica on this node.
pub(crate) fn replica() -> Volume {
    Volume {
        uuid: DiskUuid(Uuid::from_u128(0xd2)),
        instance: WEB1,
        index: 0,
        size: MiB(1),
        mode: DiskMode::Rw,
        replica: Some(Replica::Primary),
        firmware: None,
        location: DiskLocation::FakeMirrored,
    }
}

pub(crate) fn spec(epoch: u64) -> GuestSpec {
    GuestSpec {
        instance: WEB1,
        name: InstanceName::new("web1").expect("valid"),
        hvparams: FakeParams::default().into(),
        memory: MiB(128),
        vcpus: 1,
        disks: Vec::new(),
        nics: Vec::new(),
        epoch: RunEpoch(epoch),
        network_port: None,
        tags: Vec::new(),
        uid_pool: Vec::new(),
        limits: Default::default(),
        networks: Default::default(),
        machine: Default::default(),
        dimms: Vec::new(),
        balloon: None,
        cpu_level: 0,
        cloud_init: None,
        host_key_seed: Default::default(),
        pci_devices: Vec::new(),
        pci_pools: Default::default(),
        metadata: None,
    }
}

pub(crate) fn start(epoch: u64) -> InstanceStart {
    InstanceStart { spec: spec(epoch), paused: false }
}

pub(crate) fn stop(timeout_ms: u64) -> InstanceStop {
    InstanceStop {
        instance: WEB1,
        hypervisor: HypervisorKind::Fake,
        timeout: Millis(timeout_ms),
        epoch: None,
        disks: Vec::new(),
    }
}

pub(crate) fn reboot() -> InstanceReboot {
    let mark = uuid::Uuid::from_u128(0x7e);
    InstanceReboot { instance: WEB1, hypervisor: HypervisorKind::Fake, mark }
}

pub(crate) fn migrate() -> InstanceMigrate {
    InstanceMigrate {
        instance: WEB1,
        hypervisor: HypervisorKind::Fake,
        epoch: RunEpoch(2),
        live: true,
        with_disks: false,
        target: NODE,
        target_address: Default::default(),
        limits: MigrationLimits::from_hvparams(&spec(1).hvparams),
        report_after: Millis(10_000),
        stage: gantry_model::rpc::calls::MigrationStage::Send,
    }
}

/// A call that runs the `instance-start` hooks.
pub(crate) fn hooks(phase: HookPhase) -> NodeRunHooks {
    let env = BTreeMap::from([("GANETI_INSTANCE_NAME".to_owned(), "web1".to_owned())]);
    NodeRunHooks { hook: "instance-start".to_owned(), phase, env, time: HOOKS_TIMEOUT }
}

/// A call that renames `<path>.old` to the instance's disk.
pub(crate) fn rename(fixture: &Fixture) -> DiskRename {
    let disk = disk(fixture);
    let old = |path: &String| format!("{path}.old");
    let from = match &disk.location {
        DiskLocation::File { path } => DiskLocation::File { path: old(path) },
        DiskLocation::SharedFile { path } => DiskLocation::SharedFile { path: old(path) },
        other => other.clone(),
    };
    DiskRename { disk, from, owner: None }
}
