//! Tests that failovers, forecasts and scheduled balancing know devices and affinity rules.

use std::collections::BTreeMap;
use std::time::Duration;

use gantry_engine::state::{Applied, Command};
use gantry_model::config::DiskTemplate;
use gantry_model::config::pci::{PciDevice, PciFunction, PciPool, PciPoolKind};
use gantry_model::deltas::ConfigDelta;
use gantry_model::opcodes::{ClusterSetParams, InstanceCreate, NodeSetParams};
use gantry_model::workflows::WorkflowStatus;
use gantry_runtime::simulate;
use gantry_sim::forecast::forecast;
use gantry_tests::{MachineNumber, OOB_PROGRAM, SimCluster, ops};

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);
const THIRD: MachineNumber = MachineNumber(3);

fn with_setting(op: InstanceCreate, name: &str, value: &str) -> InstanceCreate {
    InstanceCreate { settings: Some([(name, value)].into_iter().collect()), ..op }
}

fn runs_on(cluster: &SimCluster, name: &str, machine: MachineNumber) -> bool {
    cluster.state().find_instance(name).expect("it exists").primary == cluster.node(machine)
}

/// Simulated nodes have no PCI devices, so the pool is written to the log directly.
async fn add_cards(cluster: &SimCluster, counts: [(MachineNumber, u8); 2]) {
    let card = |bus: u8| {
        let address = format!("{bus:02x}:00.0").parse().expect("valid");
        let ids = "10de:2684/1043:889d".parse().expect("valid");
        PciDevice { functions: vec![PciFunction { address, ids }] }
    };
    let nodes = counts.map(|(machine, n)| (cluster.node(machine), (1..=n).map(card).collect()));
    let pool = Some(PciPool { kind: PciPoolKind::Devices, nodes: nodes.into() });
    let deltas = vec![ConfigDelta::PciPool { name: "gpu".parse().expect("valid"), pool }];
    let store = cluster.store_of(cluster.leader().expect("a master")).expect("it leads");
    let command = Command::Config { term: store.snapshot().term, deltas };
    let done = store.propose(command, Duration::from_secs(10)).await.expect("committed");
    assert!(!matches!(done.applied, Applied::Refused(_)));
}

/// `a` and `b` have the two cards of the second node. The third has one more, and the first none.
async fn with_cards(auto_failover: bool) -> SimCluster {
    let cluster = SimCluster::new(1, 3).await;
    add_cards(&cluster, [(SECOND, 2), (THIRD, 1)]).await;
    let client = cluster.client();
    for name in ["a", "b"] {
        let (disks, disk_template) = (Vec::new(), DiskTemplate::Diskless);
        let create = InstanceCreate { disks, disk_template, ..ops::create(name, SECOND) };
        client.run_ok(with_setting(create, "pci_devices", "gpu")).await;
    }
    let ndparams = Some(BTreeMap::from([("oob_program".to_owned(), OOB_PROGRAM.to_owned())]));
    client.run_ok(NodeSetParams { ndparams, ..ops::modify_node(SECOND) }).await;
    let auto_failover = Some(auto_failover);
    client.run_ok(ClusterSetParams { auto_failover, ..ClusterSetParams::default() }).await;
    cluster
}

#[test]
fn a_forecast_restarts_only_the_guest_that_finds_a_card() {
    for auto_failover in [false, true] {
        let scenario = simulate(async {
            let cluster = with_cards(auto_failover).await;
            // A node that has not reported yet would count as failing.
            tokio::time::sleep(Duration::from_secs(30)).await;
            let failing = [cluster.name(SECOND).clone()].into();
            cluster.client().query_scenario(failing).await.expect("it answers")
        });
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let stopped = runtime.block_on(forecast(scenario)).expect("it runs").stopped;
        let (restarted, down): (Vec<_>, Vec<_>) =
            stopped.iter().partition(|guest| guest.new_node.is_some());
        let ([restarted], [down]) = (&restarted[..], &down[..]) else { panic!("{stopped:?}") };
        assert_eq!(restarted.new_node, Some(ops::node_name(THIRD)));
        let reason = &down.obstacle.as_ref().expect("it has one").reason;
        assert!(reason.contains("PCI devices"), "{reason}");
    }
}

#[test]
fn a_schedule_separates_two_guests_by_a_live_migration() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let client = cluster.client();
        for name in ["a", "b"] {
            let create = ops::mirrored(ops::create(name, SECOND), FIRST);
            client.run_ok(with_setting(create, "keep_apart", "pair")).await;
        }
        let balance_schedule = Some("* * * * *".to_owned());
        client.run_ok(ClusterSetParams { balance_schedule, ..ClusterSetParams::default() }).await;
        cluster
            .wait_for_state("a workflow has succeeded", |state| {
                state.workflows.values().any(|record| record.status == WorkflowStatus::Succeeded)
            })
            .await;
        assert_ne!(runs_on(&cluster, "a", FIRST), runs_on(&cluster, "b", FIRST));
        let state = cluster.state();
        let mut reasons = state.workflows.values().flat_map(|record| &record.job_defaults.reason);
        assert!(reasons.any(|reason| reason.source == "gantry:balance-schedule"));
        for instance in state.instances.keys() {
            assert_eq!(cluster.guests().n_boots(*instance).await.expect("readable"), 1);
        }
        tokio::time::sleep(Duration::from_secs(300)).await;
        assert_eq!(cluster.state().workflows.len(), 1, "later rounds have nothing to move");
    });
}
