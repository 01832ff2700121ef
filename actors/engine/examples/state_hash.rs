//! Measures how long it takes to clone and to hash a state with 20,000 instances and 5,000 jobs.
//!
//! Run it with `cargo run -p gantry-engine --example state_hash`.
#![expect(clippy::print_stdout, reason = "its output is its purpose")]
#![expect(clippy::disallowed_methods, reason = "it measures real time")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use gantry_engine::state::{ClusterState, Command, Entry, InitCluster, STATE_LEVEL};
use gantry_model::config::{
    AdminState, Cluster, Disk, DiskLocation, DiskMode, DiskTemplate, Instance, Node, NodeGroup,
};
use gantry_model::deltas::ConfigDelta;
use gantry_model::ids::{
    ClusterUuid, DiskUuid, GroupUuid, InstanceUuid, NodeUuid, RunEpoch, Serial,
};
use gantry_model::names::{ClusterName, GroupName, InstanceName, NodeName};
use gantry_model::opcodes::{NewJob, OpRequest, TestDelay};
use gantry_model::params::{BackendOverrides, HvOverrides, HypervisorKind, PrivateParams};
use gantry_model::units::{MiB, Timestamp};
use gantry_wire::RequestId;
use uuid::Uuid;

const N_INSTANCES: u128 = 20_000;
const N_JOBS: usize = 5_000;
const N_ROUNDS: usize = 5;
const NOW: Timestamp = Timestamp(1_700_000_000_000_000);
const NODE: NodeUuid = NodeUuid(Uuid::from_u128(1));

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut state = ClusterState::default();
    let mut apply = |command| {
        let entry = Entry { at: NOW, command };
        state.apply(state.revision.next(), &entry);
        state.term
    };
    apply(Command::Init(Box::new(initial_cluster()?)));
    let term = apply(Command::TakeOver { node: NODE });
    for number in 0..N_INSTANCES {
        let deltas = vec![ConfigDelta::InstanceAdd(Box::new(instance(number)?))];
        apply(Command::Config { term, deltas });
    }
    let jobs = vec![NewJob { ops: vec![OpRequest::from(TestDelay::default())] }; N_JOBS];
    apply(Command::Submit {
        term,
        request: RequestId(Uuid::from_u128(7)),
        jobs,
        secrets: BTreeMap::new(),
    });

    for _ in 0..N_ROUNDS {
        let start = Instant::now();
        let clone = state.clone();
        let clone_time = start.elapsed();
        let start = Instant::now();
        let hash = clone.hash()?;
        println!(
            "clone {clone_time:?}, hash {:?} ({:02x}{:02x}...)",
            start.elapsed(),
            hash[0],
            hash[1]
        );
    }
    Ok(())
}

fn initial_cluster() -> Result<InitCluster, Box<dyn std::error::Error>> {
    let group = GroupUuid(Uuid::from_u128(2));
    let cluster = Cluster {
        enabled_hypervisors: vec![HypervisorKind::Fake],
        enabled_disk_templates: vec![DiskTemplate::Fake],
        file_storage_dir: "/srv/disks".into(),
        ..Cluster::new(ClusterUuid(Uuid::from_u128(3)), ClusterName::new("cluster.example")?, NOW)
    };
    let node = Node {
        master_candidate: true,
        ..Node::new(NODE, NodeName::new("node1")?, "192.0.2.1:1811".into(), group, NOW)
    };
    let group = NodeGroup::new(group, GroupName::new("default")?, NOW);
    Ok(InitCluster { cluster, group, node, level: STATE_LEVEL })
}

fn instance(number: u128) -> Result<Instance, Box<dyn std::error::Error>> {
    let uuid = InstanceUuid(Uuid::from_u128(0x1_0000_0000 + number));
    let disk = Disk {
        growth: None,
        uuid: DiskUuid(Uuid::from_u128(0x2_0000_0000 + number)),
        instance: uuid,
        index: 0,
        size: MiB(1024),
        mode: DiskMode::Rw,
        name: None,
        location: DiskLocation::Fake,
        damage: None,
        origin: None,
    };
    Ok(Instance {
        uuid,
        name: InstanceName::new(&format!("web{number}.example"))?,
        primary: NODE,
        secondary: None,
        hvparams: HvOverrides::none(HypervisorKind::Fake),
        beparams: BackendOverrides::default(),
        os: "debian".into(),
        osparams: BTreeMap::new(),
        osparams_private: PrivateParams::default(),
        disk_template: DiskTemplate::Fake,
        disks: vec![disk],
        nics: Vec::new(),
        admin_state: AdminState::Up,
        run_epoch: RunEpoch(1),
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
    })
}
