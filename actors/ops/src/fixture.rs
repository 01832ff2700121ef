//! The test fixture for logical units: a real cluster state with fake nodes.
//!
//! The nodes have disks, guests and images. Calls have the same effects as on a real node, but
//! complete immediately.

use std::collections::{BTreeMap, BTreeSet};

use gantry_engine::jobs::LockStage;
use gantry_engine::state::{Applied, ClusterState, Command, Entry, InitCluster, STATE_LEVEL};
use gantry_model::config::description::FoundBackup;
use gantry_model::config::os::OsDefinition;
use gantry_model::config::running::GuestSettings;
use gantry_model::config::trust::{CaRecord, SealedSecret, TrustChange};
use gantry_model::config::{
    AdminState, Cluster, Disk, DiskLocation, DiskMode, DiskTemplate, GuestSpec, Instance,
    JoinOptions, JoinTokenRecord, MirrorState, Node, NodeGroup, ReplicaProblem,
};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::hooks::HookScripts;
use gantry_model::ids::{
    ClusterUuid, DiskUuid, GroupUuid, InstanceUuid, KeyGeneration, NodeUuid, RunEpoch, Serial,
};
use gantry_model::jobs::Origin;
use gantry_model::jobs::steps::{PlanRecord, StepAction};
use gantry_model::names::{ClusterName, GroupName, InstanceName, NodeName, SecretName};
use gantry_model::opcodes::OpCode;
use gantry_model::params::{
    BackendOverrides, BackendParams, HvOverrides, HypervisorKind, PrivateParams,
};
use gantry_model::rpc::calls::node_path;
use gantry_model::rpc::facts::{
    CompatibleVersions, DiskCapacity, Fact, FactQuery, Facts, MovableGuest, NetworkSurvey,
};
use gantry_model::rpc::report::{GuestReport, GuestState, NodeInfo, PoolReport};
use gantry_model::units::{MiB, Timestamp};
use uuid::Uuid;

mod nodes;
mod walk;

use crate::samples::backups::backup_of;
use crate::samples::exports;

pub(super) use nodes::FakeNodes;
use nodes::guest_report;
pub(super) use walk::{all_steps, completed_record, lock_stages, run_to_end};

/// The timestamp of every log entry and of the facts.
pub(crate) const NOW: Timestamp = Timestamp(5_000_000);

pub(crate) fn node_id(number: u8) -> NodeUuid {
    NodeUuid(Uuid::from_u128(0x10_00 + u128::from(number)))
}

pub(super) fn node_name(number: u8) -> NodeName {
    NodeName::new(&format!("node{number}")).expect("valid")
}

pub(crate) fn node(number: u8) -> Node {
    Node {
        master_candidate: number == 1,
        ..Node::new(
            node_id(number),
            node_name(number),
            format!("192.0.2.{number}:1811"),
            GroupUuid(Uuid::from_u128(0x40_00)),
            NOW,
        )
    }
}

pub(super) fn web1() -> InstanceName {
    InstanceName::new("web1").expect("valid")
}

pub(super) fn instance_id() -> InstanceUuid {
    InstanceUuid(Uuid::from_u128(0x20_01))
}

fn debian() -> OsDefinition {
    let name = "debian".into();
    let api_versions = vec![10];
    OsDefinition { name, api_versions, trusted: true, ..OsDefinition::default() }
}

fn movable_guest(report: GuestReport, spec: GuestSpec) -> Box<MovableGuest> {
    Box::new(MovableGuest {
        non_live_reason: None,
        supports_channels: false,
        report,
        machine: None,
        version: "1.0".to_owned(),
        compatible_versions: CompatibleVersions::Same,
        spec,
    })
}

/// `web1` on node 2, stopped, with two disks.
pub(crate) fn instance() -> Instance {
    let disk = |index: u32| Disk {
        growth: None,
        uuid: DiskUuid(Uuid::from_u128(0x60_00 + u128::from(index))),
        instance: instance_id(),
        index,
        size: MiB(1024),
        mode: DiskMode::Rw,
        name: None,
        location: DiskLocation::File { path: format!("/srv/disks/web1/{index}") },
        damage: None,
        origin: None,
    };
    Instance {
        uuid: instance_id(),
        name: web1(),
        primary: node_id(2),
        secondary: None,
        hvparams: HvOverrides::none(HypervisorKind::Fake),
        beparams: BackendOverrides::default(),
        os: String::new(),
        osparams: BTreeMap::new(),
        osparams_private: PrivateParams::default(),
        disk_template: DiskTemplate::File,
        disks: vec![disk(0), disk(1)],
        nics: Vec::new(),
        admin_state: AdminState::Down,
        run_epoch: RunEpoch(3),
        async_replica: None,
        former_addresses: Vec::new(),
        suspension: None,
        grants: Default::default(),
        open_migration: None,
        unstopped: BTreeSet::new(),
        settings: Default::default(),
        snapshots: Vec::new(),
        ctime: NOW,
        mtime: NOW,
        serial: Serial(1),
        tags: Vec::new(),
        network_port: None,
        machine: Default::default(),
        deleted: None,
        profile: None,
        forthcoming: None,
    }
}

/// A join token for node 9.
pub(super) fn join_token() -> JoinTokenRecord {
    JoinTokenRecord {
        secret_hash: "secret".into(),
        node_name: node_name(9),
        node: node_id(9),
        expires: Timestamp(NOW.0 + 1),
        shown_to: BTreeSet::new(),
        redeemed_by: None,
        join_options: JoinOptions::default(),
        readd: None,
        priority: 0,
        origin: Origin::Program,
        reason: Vec::new(),
    }
}

pub(super) fn ca_record(fingerprint: &str) -> CaRecord {
    CaRecord {
        fingerprint: fingerprint.into(),
        certificate: format!("<{fingerprint}>"),
        cross_certificate: String::new(),
    }
}

fn sealed_secret() -> SealedSecret {
    SealedSecret { generation: KeyGeneration(1), nonce: vec![0; 12], sealed: vec![1; 32] }
}

fn cluster() -> Cluster {
    Cluster {
        enabled_hypervisors: vec![HypervisorKind::Fake],
        enabled_disk_templates: vec![
            DiskTemplate::File,
            DiskTemplate::FakeMirrored,
            DiskTemplate::Diskless,
        ],
        file_storage_dir: "/srv/disks".into(),
        candidate_pool_size: 3,
        // As in Ganeti, whose output some tests compare with.
        beparams: BackendParams { maxmem: 128, minmem: 128, ..BackendParams::default() },
        ..Cluster::new(
            ClusterUuid(Uuid::from_u128(0x50_00)),
            ClusterName::new("cluster.example").expect("valid"),
            NOW,
        )
    }
}

/// A cluster of three nodes with node 1 as the master, and the answers that the nodes give.
#[derive(Clone, Debug)]
pub(crate) struct Fixture {
    pub(crate) state: ClusterState,
    pub(super) nodes: FakeNodes,
    pub(super) info: NodeInfo,
    pub(super) storage_free: MiB,
    /// Whether the disks are reported as open.
    pub(super) disks_in_use: bool,
    pub(super) image_size: MiB,
    /// Per-node replacements for `info`.
    pub(super) info_overrides: BTreeMap<NodeUuid, NodeInfo>,
    /// If set, the answer to every query.
    pub(super) fact_override: Option<Fact>,
    /// Nodes that do not respond.
    pub(super) unreachable: BTreeSet<NodeUuid>,
    /// The answer to `FactQuery::CanRun`.
    pub(super) can_run: Fact,
    /// Whether disk replicas are in sync.
    pub(super) in_sync: bool,
    /// The seed from which new ids are derived.
    pub(super) seed: u64,
    /// The problem that each node reports for its replicas.
    pub(super) replica_problems: BTreeMap<NodeUuid, ReplicaProblem>,
    /// Whether the hypervisor supports live migration.
    pub(super) can_migrate: bool,
    /// The spec that the guest runs with. With `None`, it is the configured one.
    pub(super) running_spec: Option<GuestSpec>,
    /// The scripts that every node has for every hook.
    pub(super) hook_scripts: HookScripts,
    /// The answer of external allocator programs.
    pub(super) allocator_answer: Fact,
    /// A node on which all images are missing.
    pub(super) node_without_images: Option<NodeUuid>,
    /// The routes and ports of each node; by default it has none.
    pub(super) surveys: BTreeMap<NodeUuid, NetworkSurvey>,
    /// Replaces the backup that every repository has.
    pub(super) backup: Option<Box<FoundBackup>>,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let info = NodeInfo {
            memory_total: MiB(4096),
            memory_free: MiB(2048),
            pools: vec![PoolReport {
                template: DiskTemplate::File,
                name: "/srv/disks".into(),
                total: MiB(200_000),
                free: MiB(100_000),
                spindles: Default::default(),
            }],
            cpus: 4,
            hypervisors: vec![(HypervisorKind::Fake, "fake".into())],
            live_migration: vec![HypervisorKind::Fake, HypervisorKind::Kvm],
            ..NodeInfo::default()
        };
        let mut fixture = Self {
            state: ClusterState::default(),
            nodes: FakeNodes::default(),
            info,
            storage_free: MiB(100_000),
            disks_in_use: false,
            image_size: MiB(10),
            info_overrides: BTreeMap::new(),
            fact_override: None,
            unreachable: BTreeSet::new(),
            can_run: Fact::CanRun { warnings: Vec::new() },
            in_sync: true,
            replica_problems: BTreeMap::new(),
            seed: 7,
            can_migrate: true,
            running_spec: None,
            hook_scripts: HookScripts::default(),
            allocator_answer: Fact::No { reason: "there is no such program".into() },
            node_without_images: None,
            surveys: BTreeMap::new(),
            backup: None,
        };
        fixture.init(node(1));
        let additions = [2, 3].map(|number| ConfigDelta::NodeAdd(Box::new(node(number))));
        fixture.apply_config(&additions).expect("new nodes");
        fixture
    }

    /// A cluster that consists only of the master.
    pub(super) fn single_node() -> Self {
        let mut fixture = Self::new();
        fixture.state = ClusterState::default();
        fixture.init(node(1));
        fixture
    }

    /// A cluster with the CA `old`, which every node trusts.
    pub(super) fn with_ca() -> Self {
        let mut fixture = Self::new();
        let old = ca_record("old");
        let name = SecretName::ca_key(&old.fingerprint);
        let expected = KeyGeneration(0);
        let rotate =
            TrustChange::KeyRotate { expected, secrets: BTreeMap::from([(name, sealed_secret())]) };
        for change in [rotate, TrustChange::AuthorityFound(old.clone())] {
            fixture.apply_config(&[ConfigDelta::Trust(Box::new(change))]).expect("a new CA");
        }
        let trusted = fixture.state.nodes.keys().map(|node| (*node, old.certificate.clone()));
        fixture.nodes.trusted_cas = trusted.collect();
        fixture
    }

    /// A cluster with the stopped instance `web1`, whose disks exist.
    pub(super) fn with_instance() -> Self {
        let mut fixture = Self::new();
        let disks = instance().disks;
        fixture.nodes.disks = disks.iter().map(|disk| ((node_id(2), disk.uuid), None)).collect();
        fixture.nodes.sizes =
            disks.iter().map(|disk| ((node_id(2), disk.uuid), disk.size)).collect();
        fixture
            .apply_config(&[ConfigDelta::InstanceAdd(Box::new(instance()))])
            .expect("a new instance");
        fixture
    }

    /// A cluster in which `web1` is running.
    pub(super) fn with_running() -> Self {
        let mut fixture = Self::with_instance();
        fixture.set_admin_state(AdminState::Up);
        fixture.set_guest(GuestState::Running, instance().run_epoch);
        fixture
    }

    fn init(&mut self, node: Node) {
        let group = NodeGroup::new(node.group, GroupName::new("default").expect("valid"), NOW);
        let uuid = node.uuid;
        let init = InitCluster { cluster: cluster(), group, node, level: STATE_LEVEL };
        assert_eq!(self.apply(Command::Init(Box::new(init))), Applied::Done);
        assert!(matches!(self.apply(Command::TakeOver { node: uuid }), Applied::MasterTerm(_)));
    }

    fn apply(&mut self, command: Command) -> Applied {
        self.state.apply(self.state.revision.next(), &Entry { at: NOW, command })
    }

    pub(crate) fn apply_config(&mut self, deltas: &[ConfigDelta]) -> Result<(), Fault> {
        let command = Command::Config { term: self.state.term, deltas: deltas.to_vec() };
        match self.apply(command) {
            Applied::Refused(fault) => Err(fault),
            _ => Ok(()),
        }
    }

    /// Makes another node the master.
    pub(super) fn take_over(&mut self, number: u8) {
        let applied = self.apply(Command::TakeOver { node: node_id(number) });
        assert!(matches!(applied, Applied::MasterTerm(_)));
    }

    /// Modifies the cluster object directly, without an opcode.
    pub(super) fn change_cluster(&mut self, change: impl FnOnce(&mut Cluster)) {
        let mut cluster = self.state.cluster.as_deref().expect("there is one").clone();
        change(&mut cluster);
        self.state.cluster = Some(cluster.into());
    }

    /// Resets a node object to its initial values and modifies it directly, without an opcode.
    pub(super) fn change_node(&mut self, number: u8, change: impl FnOnce(&mut Node)) {
        let mut node = node(number);
        change(&mut node);
        self.state.nodes.insert(node.uuid, node.into());
    }

    pub(super) fn set_admin_state(&mut self, admin_state: AdminState) {
        let change = InstanceChange::AdminState(admin_state);
        let instance = self.instance().uuid;
        let delta = ConfigDelta::InstanceChange { instance, expected: None, change };
        self.apply_config(&[delta]).expect("there is an instance");
    }

    /// Puts a guest of `web1` on the hypervisor of node 2.
    pub(super) fn set_guest(&mut self, state: GuestState, epoch: RunEpoch) {
        let spec =
            crate::steps::guest::spec(&self.state, &instance(), epoch).expect("there is a cluster");
        self.nodes.guests.insert(instance_id(), guest_report(&spec, state));
        self.nodes.guest_nodes.insert(instance_id(), node_id(2));
    }

    pub(super) fn instance(&self) -> &Instance {
        self.state.instance_by_name(&web1()).expect("there is one")
    }

    fn running_spec(&self, report: &GuestReport) -> GuestSpec {
        self.running_spec.clone().unwrap_or_else(|| {
            let instance = &self.state.instances[&report.instance];
            crate::steps::guest::spec(&self.state, instance, report.epoch).expect("a valid spec")
        })
    }

    /// Makes the guest of `web1` keep its current spec, whatever is configured later.
    pub(super) fn keep_running_spec(&mut self) {
        let instance = self.instance().uuid;
        let spec = self.running_spec(&self.nodes.guests[&instance]);
        let report = self.nodes.guests.get_mut(&instance).expect("it runs");
        report.settings = Some(Box::new(GuestSettings::new(&spec)));
        self.running_spec = Some(spec);
    }

    fn mirror_state(&self, node: NodeUuid, disk: DiskUuid) -> MirrorState {
        MirrorState {
            role: self.nodes.disks.get(&(node, disk)).copied().flatten(),
            in_sync: self.in_sync,
            is_inconsistent: false,
            missing: MiB(0),
            trouble: self.replica_problems.get(&node).copied(),
        }
    }

    fn answer(&self, node: NodeUuid, query: &FactQuery) -> Fact {
        if let Some(fact) = &self.fact_override {
            return fact.clone();
        }
        if self.unreachable.contains(&node) {
            return Fact::Unreachable { reason: "no route".into() };
        }
        match query {
            FactQuery::Node | FactQuery::NodeMemory | FactQuery::NodeSince { .. } => {
                let mut info = self.info_overrides.get(&node).unwrap_or(&self.info).clone();
                let on_node = self.nodes.guests.values();
                let on_node = on_node
                    .filter(|guest| self.nodes.guest_nodes.get(&guest.instance) == Some(&node));
                info.memory_guests.extend(on_node.map(|guest| (guest.instance, guest.memory)));
                Fact::Node(info)
            }
            FactQuery::Host { name, .. } if name.starts_with("unknown") => {
                Fact::No { reason: "it does not resolve".into() }
            }
            FactQuery::Host { name, .. } => Fact::Host {
                address: [192, 0, 2, 99].into(),
                canonical_name: name.replace("alias", "other"),
            },
            FactQuery::BootId => Fact::BootId(self.info.boot_id),
            FactQuery::Movable { .. } if !self.can_migrate => {
                Fact::No { reason: "kvm cannot move running guests".into() }
            }
            FactQuery::Guest { instance, .. } => {
                Fact::Guest(self.nodes.guest(node, *instance).cloned())
            }
            FactQuery::Movable { instance, .. } => {
                let report = self.nodes.guest(node, *instance).cloned();
                Fact::Movable(report.map(|report| {
                    let spec = self.running_spec(&report);
                    movable_guest(report, spec)
                }))
            }
            FactQuery::SavedGuest { memory, .. } => {
                let saved = self.nodes.saved_guests.get(memory);
                Fact::Movable(
                    saved.map(|guest| movable_guest(guest.clone(), self.running_spec(guest))),
                )
            }
            FactQuery::Guests => Fact::Guests(self.nodes.guests_on(node)),
            FactQuery::Mirror(disk) => Fact::Mirror(self.mirror_state(node, disk.uuid)),
            FactQuery::DiskCapacity(disk) => {
                let size = self.nodes.size(node, disk);
                let free = self.storage_free;
                Fact::DiskCapacity(DiskCapacity {
                    size,
                    free,
                    in_use: self.disks_in_use,
                    has_fraction: false,
                })
            }
            FactQuery::CanRun(_) => self.can_run.clone(),
            FactQuery::HealthCheck(request) => self.nodes.check_health(node, request),
            FactQuery::NetworkSurvey { .. } => {
                Fact::NetworkSurvey(Box::new(self.surveys.get(&node).cloned().unwrap_or_default()))
            }
            FactQuery::PciFunctions => {
                Fact::PciFunctions(crate::samples::pci::host_functions(&self.nodes.pci_guests))
            }
            FactQuery::StorageUnits { .. } => Fact::StorageUnits(Vec::new()),
            FactQuery::Providers => Fact::Providers(Vec::new()),
            FactQuery::OsDefinitions => Fact::OsDefinitions(vec![debian()]),
            FactQuery::Exports => Fact::Exports(self.nodes.exports_on(node)),
            FactQuery::Export { path } => Fact::Export(self.nodes.export(node, path)),
            FactQuery::Catalog { .. } => Fact::Catalog(super::samples::backups::catalog()),
            FactQuery::PrunePreview { .. } => Fact::Backups(Vec::new()),
            FactQuery::Backup { .. } => Fact::Backup(
                self.backup.clone().unwrap_or_else(|| backup_of(&exports::with_running())),
            ),
            FactQuery::CrossClusterOffer { .. } => {
                Fact::Export(exports::with_export().nodes.export(node_id(3), "web1"))
            }
            FactQuery::CallOutput { .. } => Fact::CallOutput { lines: Vec::new(), progress: None },
            FactQuery::Volumes => Fact::Volumes(Vec::new()),
            FactQuery::FreeSpace { .. } => Fact::FreeSpace { free: self.storage_free },
            FactQuery::Image { .. } if self.node_without_images == Some(node) => {
                Fact::No { reason: "there is no image".into() }
            }
            FactQuery::Image { .. } => Fact::Image { size: self.image_size },
            FactQuery::Hooks { .. } => Fact::Hooks(self.hook_scripts.clone()),
            FactQuery::Allocator { .. } => self.allocator_answer.clone(),
            FactQuery::HasAllocator { program } if program == "missing" => {
                Fact::No { reason: "iallocator module 'missing' not found".into() }
            }
            FactQuery::Watchdog(_) => Fact::Watchdog,
            FactQuery::Power(_) => Fact::Power(true),
            FactQuery::MasterTasks => Fact::MasterTasks(Vec::new()),
            FactQuery::HasAllocator { .. } => Fact::HasAllocator,
            FactQuery::DelaySocket => Fact::DelaySocket { path: "/tmp/delay/sock".into() },
            FactQuery::NewAuthority => {
                Fact::NewAuthority(Box::new((ca_record("new"), sealed_secret())))
            }
        }
    }

    pub(super) fn collect_facts(&self, op: &OpCode) -> Result<Facts, Fault> {
        let answered = |(node, query): (NodeUuid, FactQuery)| {
            let fact = self.answer(node, &query);
            (node, query, fact)
        };
        let answers = crate::facts(op, &self.state)?.into_iter().map(answered).collect();
        let mut facts = Facts { now: NOW, seed: [self.seed, 0], answers };
        for _ in 0..crate::more_rounds(op) {
            let more = crate::more_facts(op, &self.state, &facts);
            facts.answers.extend(more.into_iter().map(answered));
        }
        Ok(facts)
    }

    /// Collects the facts and runs the opcode's check.
    pub(super) fn check(&self, op: &OpCode) -> Result<PlanRecord, Fault> {
        crate::check(op, &self.state, &self.collect_facts(op)?)
    }

    /// Returns the error of an opcode that must fail while collecting facts or in its check.
    pub(super) fn check_error(&self, op: impl Into<OpCode>) -> (FaultCode, String) {
        let fault = self.check(&op.into()).expect_err("it is not refused");
        (fault.code, fault.message)
    }

    /// Returns all lock stages as text such as `node/node2 Hold(Exclusive)`, with names for UUIDs.
    pub(super) fn locks(&self, op: impl Into<OpCode>) -> Vec<Vec<String>> {
        let op = op.into();
        let stages = lock_stages(&op, &self.state).expect("locks can be named");
        let text = |stage: LockStage| {
            let changes = stage.changes.into_iter();
            let mut stage: Vec<String> =
                changes.map(|(name, change)| format!("{name} {change:?}")).collect();
            for number in 1..4 {
                let uuid = node_id(number).to_string();
                for line in &mut stage {
                    *line = line.replace(&uuid, node_name(number).as_str());
                }
            }
            stage
        };
        stages.into_iter().map(text).collect()
    }

    /// Returns the step names of an opcode that must pass its check.
    pub(super) fn step_names(&self, op: impl Into<OpCode>) -> Vec<String> {
        let op = op.into();
        let plan = self.check(&op).expect("it is refused");
        all_steps(&op, &plan).into_iter().map(|step| step.name).collect()
    }

    /// Executes an action. Waits return immediately.
    pub(super) fn execute(&mut self, action: &StepAction) -> Result<(), Fault> {
        match action {
            StepAction::Call { node, call } => {
                let _path_is_valid = node_path(*node);
                self.nodes.call(*node, call)
            }
            StepAction::Config(deltas) => self.apply_config(deltas),
            StepAction::Wait { .. } | StepAction::AwaitMembership { .. } | StepAction::Await(_) => {
                Ok(())
            }
        }
    }

    /// Checks an opcode, executes all its steps and returns its result.
    pub(super) fn run(&mut self, op: impl Into<OpCode>) -> serde_json::Value {
        let op = op.into();
        let plan = self.check(&op).expect("it is refused");
        for step in all_steps(&op, &plan) {
            self.execute(&step.action).unwrap_or_else(|fault| panic!("{}: {fault}", step.name));
        }
        run_to_end(&op, &plan).1
    }
}
