//! Test fixtures: a three-node cluster and a log to apply entries to it.
//!
//! Objects are identified by small numbers: node 1 is named `node1`, and its id ends in 1.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::config::{
    AdminState, Cluster, ClusterSettings, Disk, DiskLocation, DiskMode, DiskTemplate, Instance,
    JoinOptions, JoinTokenRecord, Node, NodeGroup,
};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::{
    ClusterUuid, DiskUuid, GroupUuid, InstanceUuid, JobId, MasterTerm, NodeUuid, Revision,
    RunEpoch, Serial,
};
use gantry_model::jobs::Origin;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::PlanRecord;
use gantry_model::names::{ClusterName, GroupName, InstanceName, NodeName};
use gantry_model::opcodes::{NewJob, OpRequest, TestDelay};
use gantry_model::params::{BackendOverrides, HvOverrides, HypervisorKind, PrivateParams};
use gantry_model::units::{MiB, Timestamp};
use gantry_wire::RequestId;
use uuid::Uuid;

use crate::state::{
    Applied, ClusterState, Command, EmittedRecord, Entry, InitCluster, JobEntry, JobFact,
    STATE_LEVEL,
};

pub(crate) fn node_id(number: u8) -> NodeUuid {
    NodeUuid(Uuid::from_u128(0x10_00 + u128::from(number)))
}

pub(crate) fn instance_id(number: u8) -> InstanceUuid {
    InstanceUuid(Uuid::from_u128(0x20_00 + u128::from(number)))
}

pub(crate) fn request_id(number: u64) -> RequestId {
    RequestId(Uuid::from_u128(0x30_0000_0000 + u128::from(number)))
}

pub(crate) fn instance_name(number: u8) -> InstanceName {
    InstanceName::new(&format!("web{number}")).expect("valid")
}

fn group_id() -> GroupUuid {
    GroupUuid(Uuid::from_u128(0x40_00))
}

pub(crate) fn cluster() -> Cluster {
    Cluster {
        enabled_hypervisors: vec![HypervisorKind::Fake],
        enabled_disk_templates: vec![DiskTemplate::Fake, DiskTemplate::Diskless],
        file_storage_dir: "/srv/disks".into(),
        candidate_pool_size: 3,
        settings: ClusterSettings { user_shutdown: true, ..ClusterSettings::default() },
        ..Cluster::new(
            ClusterUuid(Uuid::from_u128(0x50_00)),
            ClusterName::new("cluster.example").expect("valid"),
            Timestamp(1),
        )
    }
}

pub(crate) fn group() -> NodeGroup {
    NodeGroup::new(group_id(), GroupName::new("default").expect("valid"), Timestamp(1))
}

pub(crate) fn node(number: u8) -> Node {
    Node {
        master_candidate: number == 1,
        ..Node::new(
            node_id(number),
            NodeName::new(&format!("node{number}")).expect("valid"),
            format!("192.0.2.{number}:1811"),
            group_id(),
            Timestamp(1),
        )
    }
}

/// A disk of the [`instance`] with this number.
pub(crate) fn disk(instance: u8, index: u32) -> Disk {
    Disk {
        growth: None,
        uuid: DiskUuid(Uuid::from_u128(0x60_0000 + u128::from(instance) * 256 + u128::from(index))),
        instance: instance_id(instance),
        index,
        size: MiB(1024),
        mode: DiskMode::Rw,
        name: None,
        location: DiskLocation::Fake,
        damage: None,
        origin: None,
    }
}

/// A stopped instance on node 1, with one disk.
pub(crate) fn instance(number: u8) -> Instance {
    Instance {
        uuid: instance_id(number),
        name: instance_name(number),
        primary: node_id(1),
        secondary: None,
        hvparams: HvOverrides::none(HypervisorKind::Fake),
        beparams: BackendOverrides::default(),
        os: String::new(),
        osparams: BTreeMap::new(),
        osparams_private: PrivateParams::default(),
        disk_template: DiskTemplate::Fake,
        disks: vec![disk(number, 0)],
        nics: Vec::new(),
        admin_state: AdminState::Down,
        run_epoch: RunEpoch(0),
        async_replica: None,
        former_addresses: Vec::new(),
        suspension: None,
        grants: Default::default(),
        open_migration: None,
        unstopped: BTreeSet::new(),
        settings: Default::default(),
        snapshots: Vec::new(),
        ctime: Timestamp(1),
        mtime: Timestamp(1),
        serial: Serial(1),
        tags: Vec::new(),
        network_port: None,
        machine: Default::default(),
        deleted: None,
        profile: None,
        forthcoming: None,
    }
}

/// A join token for node 9, valid until `expires`.
pub(crate) fn token(secret_hash: &str, expires: Timestamp) -> JoinTokenRecord {
    JoinTokenRecord {
        secret_hash: secret_hash.into(),
        node_name: node(9).name,
        node: node_id(9),
        expires,
        shown_to: BTreeSet::new(),
        redeemed_by: None,
        join_options: JoinOptions::default(),
        readd: None,
        priority: 0,
        origin: Origin::Program,
        reason: Vec::new(),
    }
}

pub(crate) fn plan() -> PlanRecord {
    PlanRecord {
        plan: vec![1, 2, 3],
        revision: Revision(1),
        hooks: None,
        needs_exclusive_node: false,
        claims: Vec::new(),
    }
}

pub(crate) fn new_job(n_ops: usize) -> NewJob {
    NewJob { ops: vec![OpRequest::from(TestDelay::default()); n_ops] }
}

/// The fact that an opcode has begun.
pub(crate) fn began(op_idx: u32) -> JobFact {
    JobFact::OpBegan { op_idx, start: Timestamp(5), exec: Timestamp(6), plan: plan() }
}

pub(crate) fn held_locks() -> Vec<(LockName, LockMode)> {
    vec![(LockName::bgl(), LockMode::Shared), (LockName::node(node_id(1)), LockMode::Exclusive)]
}

/// The log and state of one replica.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    pub(crate) state: ClusterState,
    pub(crate) entries: Vec<(Revision, Entry)>,
    /// The history records that the entries have produced.
    pub(crate) emitted: Vec<EmittedRecord>,
    /// Time of the next entry.
    pub(crate) now: Timestamp,
}

impl Log {
    /// Creates a cluster of three nodes in which node 1 has taken over as master.
    pub(crate) fn new() -> Self {
        let mut log = Self { now: Timestamp(1_000), ..Self::default() };
        let init =
            InitCluster { cluster: cluster(), group: group(), node: node(1), level: STATE_LEVEL };
        assert_eq!(log.apply(Command::Init(Box::new(init))), Applied::Done);
        log.take_over();
        let nodes = [2, 3].map(|number| ConfigDelta::NodeAdd(Box::new(node(number))));
        log.apply_config(nodes.to_vec());
        log
    }

    pub(crate) fn apply(&mut self, command: Command) -> Applied {
        let revision = self.state.revision.next();
        let entry = Entry { at: self.now, command };
        self.now.0 += 1;
        let applied = self.state.apply_into(revision, &entry, &mut self.emitted);
        self.entries.push((revision, entry));
        applied
    }

    /// Applies a command, and asserts that it is rejected and leaves the state unchanged.
    pub(crate) fn assert_rejected(&mut self, command: Command) -> Fault {
        let mut before = self.state.clone();
        let Applied::Refused(fault) = self.apply(command.clone()) else {
            panic!("not refused: {command:?}");
        };
        before.revision = self.state.revision;
        assert_eq!(self.state, before, "a refused entry changed something: {command:?}");
        fault
    }

    pub(crate) fn term(&self) -> MasterTerm {
        self.state.term
    }

    pub(crate) fn take_over(&mut self) -> MasterTerm {
        match self.apply(Command::TakeOver { node: node_id(1) }) {
            Applied::MasterTerm(term) => term,
            other => panic!("the takeover failed: {other:?}"),
        }
    }

    pub(crate) fn config_command(&self, deltas: Vec<ConfigDelta>) -> Command {
        Command::Config { term: self.term(), deltas }
    }

    /// Changes the configuration.
    pub(crate) fn apply_config(&mut self, deltas: Vec<ConfigDelta>) {
        assert_eq!(self.apply(self.config_command(deltas)), Applied::Done);
    }

    pub(crate) fn submit_command(&self, request: u64, jobs: Vec<NewJob>) -> Command {
        Command::Submit {
            term: self.term(),
            request: request_id(request),
            jobs,
            secrets: BTreeMap::new(),
        }
    }

    /// Submits one job with a fresh request id.
    pub(crate) fn submit(&mut self, job: NewJob) -> JobId {
        let request = self.state.revision.0 + 1_000_000;
        match self.apply(self.submit_command(request, vec![job])) {
            Applied::Jobs(ids) => ids[0],
            other => panic!("not submitted: {other:?}"),
        }
    }

    /// A job entry for the job's current attempt.
    pub(crate) fn job_command(&self, job: JobId, facts: Vec<JobFact>) -> Command {
        let attempt = self.state.jobs.get(&job).expect("submitted").attempt;
        Command::Job(Box::new(JobEntry { term: self.term(), job, attempt, facts }))
    }

    /// Applies facts to a job, and asserts that they are accepted.
    pub(crate) fn apply_facts(&mut self, job: JobId, facts: Vec<JobFact>) {
        assert_eq!(self.apply(self.job_command(job, facts)), Applied::Done);
    }

    pub(crate) fn priority_command(&self, job: JobId, priority: i8) -> Command {
        Command::ChangePriority { term: self.term(), job, priority }
    }

    pub(crate) fn cancel_command(&self, job: JobId) -> Command {
        Command::Cancel { term: self.term(), job, kill: false }
    }
}
