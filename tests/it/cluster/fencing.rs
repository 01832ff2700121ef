//! Tests that instances fail over automatically, but only from nodes that are known to be off.

use std::collections::BTreeMap;
use std::time::Duration;

use gantry_engine::state::FENCING;
use gantry_model::opcodes::{ClusterSetParams, JobStatus, NodeSetParams};
use gantry_node::{CrashAt, CrashSpec};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, OOB_PROGRAM, SimCluster, ops};
use tokio::time::Instant;

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);
const THIRD: MachineNumber = MachineNumber(3);
const FOURTH: MachineNumber = MachineNumber(4);

/// A node counts as dead after a minute, and the failover then takes seconds.
const BOUND: Duration = Duration::from_secs(120);

/// Three nodes. The second has out-of-band power control and runs `web1`, whose secondary is the
/// third.
async fn automatic(seed: u64) -> SimCluster {
    let cluster = SimCluster::new(seed, 3).await;
    make_automatic(&cluster, SECOND, THIRD).await;
    cluster
}

/// Four nodes, of which the first three are voters. `web1` runs on `primary`, and its secondary is
/// the fourth.
async fn with_voters(seed: u64, home: MachineNumber) -> SimCluster {
    let mut cluster = SimCluster::with_pool(seed, 4, 3).await;
    cluster.until_holders(3, 0).await;
    // Otherwise the fourth node would restart to replace a candidate that leaves the pool.
    let other = NodeSetParams { master_capable: Some(false), ..ops::modify_node(FOURTH) };
    cluster.client().done(other).await;
    make_automatic(&cluster, home, FOURTH).await;
    cluster
}

async fn make_automatic(cluster: &SimCluster, home: MachineNumber, other: MachineNumber) {
    let client = cluster.client();
    let ndparams = Some(BTreeMap::from([("oob_program".to_owned(), OOB_PROGRAM.to_owned())]));
    client.done(NodeSetParams { ndparams, ..ops::modify_node(home) }).await;
    client.done(ops::mirrored(ops::create("web1", home), other)).await;
    let wanted = ClusterSetParams { auto_failover: Some(true), ..ClusterSetParams::default() };
    client.done(wanted).await;
}

async fn runs_on(cluster: &SimCluster) -> Vec<String> {
    let running = cluster.guests().running().await.expect("a world in memory");
    running.into_iter().map(|guest| guest.node).collect()
}

async fn until_it_runs_on(cluster: &SimCluster, node: &str) {
    let until = Instant::now() + BOUND;
    while runs_on(cluster).await != [node] {
        assert!(Instant::now() < until, "it runs on {:?}", runs_on(cluster).await);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The statuses of the jobs that fencing has submitted.
fn ends(cluster: &SimCluster) -> Vec<JobStatus> {
    let state = cluster.state();
    let reasons = |job: &&std::sync::Arc<gantry_model::jobs::JobRecord>| {
        job.ops[0].input.common.reason.iter().any(|reason| reason.source == FENCING)
    };
    state.jobs.values().filter(reasons).map(|job| job.status()).collect()
}

#[test]
fn a_node_loses_its_power_and_its_instance_runs_on_the_other_one() {
    simulate(async {
        let mut cluster = automatic(1).await;
        cluster.lose_power(SECOND, None).await;
        until_it_runs_on(&cluster, "node3_example").await;
        cluster.assert_all_well().await;
        cluster.wait_until_idle().await;
        assert_eq!(ends(&cluster), [JobStatus::Success; 2]);
        let state = cluster.state();
        let node = &state.nodes[&cluster.node(SECOND)];
        assert!(node.offline && !node.powered);
    });
}

#[test]
fn a_node_that_is_only_cut_off_is_switched_off_first() {
    simulate(async {
        let cluster = automatic(2).await;
        cluster.isolate(SECOND);
        until_it_runs_on(&cluster, "node3_example").await;
        assert!(cluster.is_down(SECOND));
        let asked = cluster.management().asked();
        assert_eq!(asked, ["power-off node2.example", "power-status node2.example"]);
        cluster.assert_all_well().await;
    });
}

#[test]
fn an_instance_stays_where_its_machine_cannot_be_proven_off() {
    simulate(async {
        let cluster = automatic(3).await;
        cluster.management().mute("node2.example", true);
        cluster.isolate(SECOND);
        tokio::time::sleep(Duration::from_secs(180)).await;
        assert_eq!(runs_on(&cluster).await, ["node2_example"], "it may run on, and does");
        let ended = ends(&cluster);
        assert!(ended.len() >= 4 && ended.iter().all(|status| *status == JobStatus::Error));
        assert!(!cluster.state().nodes[&cluster.node(SECOND)].offline);
        // Once the management controller answers again, the failover proceeds.
        cluster.management().mute("node2.example", false);
        tokio::time::sleep(BOUND).await;
        until_it_runs_on(&cluster, "node3_example").await;
        cluster.assert_all_well().await;
    });
}

#[test]
fn a_job_that_waits_for_the_dead_machine_is_not_in_the_way() {
    simulate(async {
        let mut cluster = automatic(4).await;
        let job = cluster.client().submit_one(ops::delay_on(SECOND, 3_600_000)).await;
        cluster.wait_for_state("it acts", |state| state.locks.contains_key(&job)).await;
        cluster.lose_power(SECOND, None).await;
        until_it_runs_on(&cluster, "node3_example").await;
        assert_eq!(cluster.client().wait(job).await.status, JobStatus::Error);
        cluster.assert_all_well().await;
    });
}

#[test]
fn a_node_that_starts_again_soon_is_left_alone() {
    simulate(async {
        let mut cluster = automatic(5).await;
        cluster.crash(SECOND);
        tokio::time::sleep(Duration::from_secs(30)).await;
        cluster.restart(SECOND).await;
        tokio::time::sleep(BOUND).await;
        assert_eq!(runs_on(&cluster).await, ["node2_example"]);
        assert_eq!(cluster.management().asked(), [""; 0]);
        cluster.assert_all_well().await;
    });
}

#[test]
fn what_the_master_ran_goes_on_when_its_machine_dies() {
    simulate(async {
        let mut cluster = with_voters(6, FIRST).await;
        cluster.lose_power(FIRST, None).await;
        until_it_runs_on(&cluster, "node4_example").await;
        cluster.wait_until_idle().await;
        assert_eq!(ends(&cluster), [JobStatus::Success; 2]);
        assert!(cluster.state().nodes[&cluster.node(FIRST)].offline);
        assert_eq!(cluster.guests().violations().await.expect("a world in memory"), [""; 0]);
    });
}

#[test]
fn a_master_that_dies_between_leaves_the_rest_to_the_next_one() {
    simulate(async {
        let mut cluster = with_voters(7, SECOND).await;
        let spec = CrashSpec { call: "node.oob", at: CrashAt::AfterEffect };
        cluster.crash_agent_at(FIRST, spec);
        cluster.isolate(SECOND);
        cluster.wait_until("the master dies", |cluster| cluster.is_down(FIRST)).await;
        cluster.restart(FIRST).await;
        until_it_runs_on(&cluster, "node4_example").await;
        cluster.assert_all_well().await;
    });
}
