//! Tests that instances fail over automatically, but only from nodes that are known to be off.

use std::collections::BTreeMap;
use std::time::Duration;

use gantry_model::fencing::AbsenceKind;
use gantry_model::ids::JobId;
use gantry_model::jobs::Origin;
use gantry_model::opcodes::{ClusterSetParams, InstanceFailover, JobStatus, NodeSetParams};
use gantry_model::query::Resource;
use gantry_model::verify::Code;
use gantry_node::{CrashAt, CrashSpec};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, OOB_PROGRAM, SimCluster, ops};
use tokio::time::Instant;

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);
const THIRD: MachineNumber = MachineNumber(3);
const FOURTH: MachineNumber = MachineNumber(4);

/// How long an automatic failover may take. This allows for one retry.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(120);

/// Three nodes. The second has out-of-band power control and runs `web1`, whose secondary is the
/// third.
async fn with_auto_failover(seed: u64) -> SimCluster {
    let cluster = SimCluster::new(seed, 3).await;
    enable_auto_failover(&cluster, SECOND, THIRD).await;
    cluster
}

/// Four nodes, of which the first three are voters. `web1` runs on `primary`, and its secondary is
/// the fourth.
async fn with_voters(seed: u64, primary: MachineNumber) -> SimCluster {
    let mut cluster = SimCluster::with_pool(seed, 4, 3).await;
    cluster.wait_for_raft_members(3, 0).await;
    // Otherwise the fourth node would restart to replace a candidate that leaves the pool.
    let not_capable = NodeSetParams { master_capable: Some(false), ..ops::modify_node(FOURTH) };
    cluster.client().run_ok(not_capable).await;
    enable_auto_failover(&cluster, primary, FOURTH).await;
    cluster
}

async fn enable_auto_failover(
    cluster: &SimCluster,
    primary: MachineNumber,
    secondary: MachineNumber,
) {
    let client = cluster.client();
    let ndparams = Some(BTreeMap::from([("oob_program".to_owned(), OOB_PROGRAM.to_owned())]));
    client.run_ok(NodeSetParams { ndparams, ..ops::modify_node(primary) }).await;
    client.run_ok(ops::mirrored(ops::create("web1", primary), secondary)).await;
    let enable = ClusterSetParams { auto_failover: Some(true), ..ClusterSetParams::default() };
    client.run_ok(enable).await;
}

async fn guest_nodes(cluster: &SimCluster) -> Vec<String> {
    let running = cluster.guests().list_guests().await.expect("an in-memory fake");
    running.into_iter().map(|guest| guest.node).collect()
}

async fn wait_for_guest_on(cluster: &SimCluster, node: &str) {
    let deadline = Instant::now() + FAILOVER_TIMEOUT;
    while guest_nodes(cluster).await != [node] {
        assert!(Instant::now() < deadline, "the guest runs on {:?}", guest_nodes(cluster).await);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The statuses of the jobs that fencing has submitted.
fn fencing_job_statuses(cluster: &SimCluster) -> Vec<JobStatus> {
    let state = cluster.state();
    let is_fencing_job = |job: &&std::sync::Arc<gantry_model::jobs::JobRecord>| {
        matches!(job.origin(), Origin::Fencing { .. } | Origin::CandidatePool)
    };
    state.jobs.values().filter(is_fencing_job).map(|job| job.status()).collect()
}

#[test]
fn an_instance_fails_over_when_its_node_loses_power() {
    simulate(async {
        let mut cluster = with_auto_failover(1).await;
        cluster.lose_power(SECOND, None).await;
        wait_for_guest_on(&cluster, "node3_example").await;
        cluster.assert_invariants().await;
        cluster.wait_until_idle().await;
        assert_eq!(fencing_job_statuses(&cluster), [JobStatus::Success; 2]);
        let state = cluster.state();
        let node = &state.nodes[&cluster.node(SECOND)];
        assert!(node.offline && !node.powered);
    });
}

#[test]
fn a_partitioned_node_is_powered_off_first() {
    simulate(async {
        let cluster = with_auto_failover(2).await;
        cluster.isolate(SECOND);
        wait_for_guest_on(&cluster, "node3_example").await;
        assert!(cluster.is_down(SECOND));
        let commands = cluster.oob_management().requests();
        assert_eq!(commands, ["power-off node2.example", "power-status node2.example"]);
        cluster.assert_invariants().await;
    });
}

#[test]
fn an_instance_stays_if_its_machine_cannot_be_proven_off() {
    simulate(async {
        let cluster = with_auto_failover(3).await;
        cluster.oob_management().set_unresponsive("node2.example", true);
        cluster.isolate(SECOND);
        tokio::time::sleep(Duration::from_secs(180)).await;
        assert_eq!(guest_nodes(&cluster).await, ["node2_example"], "the guest keeps running");
        let statuses = fencing_job_statuses(&cluster);
        assert!(statuses.len() >= 4 && statuses.iter().all(|status| *status == JobStatus::Error));
        assert!(!cluster.state().nodes[&cluster.node(SECOND)].offline);
        let report = cluster.client().query_health(None).await.expect("the master answers");
        let mut findings = report.parts.iter().flat_map(|part| &part.findings);
        assert!(findings.any(|finding| finding.problem.code == Code::NodeController));
        // Once the management controller answers again, the failover proceeds.
        cluster.oob_management().set_unresponsive("node2.example", false);
        tokio::time::sleep(FAILOVER_TIMEOUT).await;
        wait_for_guest_on(&cluster, "node3_example").await;
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_job_that_waits_for_the_dead_machine_does_not_block_the_failover() {
    simulate(async {
        let mut cluster = with_auto_failover(4).await;
        let job = cluster.client().submit_one(ops::delay_on(SECOND, 3_600_000)).await;
        cluster.wait_for_state("the job runs", |state| state.locks.contains_key(&job)).await;
        cluster.lose_power(SECOND, None).await;
        wait_for_guest_on(&cluster, "node3_example").await;
        assert_eq!(cluster.client().wait(job).await.status, JobStatus::Error);
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_node_that_restarts_quickly_is_not_fenced() {
    simulate(async {
        let mut cluster = with_auto_failover(5).await;
        cluster.crash(SECOND);
        tokio::time::sleep(Duration::from_secs(10)).await;
        cluster.restart(SECOND).await;
        tokio::time::sleep(FAILOVER_TIMEOUT).await;
        assert_eq!(guest_nodes(&cluster).await, ["node2_example"]);
        assert_eq!(cluster.oob_management().requests(), [""; 0]);
        cluster.assert_invariants().await;
    });
}

#[test]
fn an_instance_on_the_master_fails_over_when_that_machine_dies() {
    simulate(async {
        let mut cluster = with_voters(6, FIRST).await;
        cluster.lose_power(FIRST, None).await;
        wait_for_guest_on(&cluster, "node4_example").await;
        cluster.wait_until_idle().await;
        assert_eq!(fencing_job_statuses(&cluster), [JobStatus::Success; 2]);
        assert!(cluster.state().nodes[&cluster.node(FIRST)].offline);
        assert_eq!(cluster.guests().violations().await.expect("an in-memory fake"), [""; 0]);
    });
}

#[test]
fn the_next_master_finishes_fencing_that_a_crash_interrupted() {
    simulate(async {
        let mut cluster = with_voters(7, SECOND).await;
        let spec = CrashSpec { call: "node.oob", at: CrashAt::AfterEffect };
        cluster.crash_agent_at(FIRST, spec);
        cluster.isolate(SECOND);
        cluster.wait_until("the master dies", |cluster| cluster.is_down(FIRST)).await;
        cluster.restart(FIRST).await;
        wait_for_guest_on(&cluster, "node4_example").await;
        cluster.assert_invariants().await;
    });
}

#[test]
fn fencing_does_not_wait_for_a_master_that_has_died_during_the_power_off() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(15, 4, 3).await;
        cluster.wait_for_raft_members(3, 0).await;
        enable_auto_failover(&cluster, FOURTH, THIRD).await;
        cluster.crash_agent_at(FIRST, CrashSpec { call: "node.oob", at: CrashAt::AfterIntent });
        cluster.isolate(FOURTH);
        wait_for_guest_on(&cluster, "node3_example").await;
        assert!(cluster.is_down(FIRST) && cluster.is_down(FOURTH));
        assert_eq!(cluster.guests().violations().await.expect("an in-memory fake"), [""; 0]);
    });
}

/// Lets enough time pass for any fencing, and checks that there was none.
async fn assert_not_fenced(cluster: &SimCluster) {
    tokio::time::sleep(Duration::from_secs(40)).await;
    assert_eq!(cluster.oob_management().requests(), [""; 0]);
}

#[test]
fn a_network_outage_of_ten_seconds_fences_nobody() {
    simulate(async {
        let cluster = with_voters(8, SECOND).await;
        for machines in [&[SECOND][..], &[FIRST, SECOND, THIRD, FOURTH]] {
            machines.iter().for_each(|machine| cluster.isolate(*machine));
            tokio::time::sleep(Duration::from_secs(10)).await;
            machines.iter().for_each(|machine| cluster.rejoin(*machine));
            assert_not_fenced(&cluster).await;
        }
    });
}

#[test]
fn a_node_that_answers_another_voter_is_not_switched_off() {
    simulate(async {
        let cluster = with_voters(9, SECOND).await;
        cluster.partition(FIRST, SECOND);
        assert_not_fenced(&cluster).await;
        assert_eq!(cluster.leader(), Some(FIRST));
    });
}

#[test]
fn a_machine_is_not_switched_off_during_an_announced_reboot() {
    simulate(async {
        // The next master must know of the announcement too.
        let mut cluster = with_voters(10, FIRST).await;
        cluster.stop_announced(FIRST, AbsenceKind::Shutdown).await;
        assert_not_fenced(&cluster).await;
        cluster.restart(FIRST).await;
        wait_for_guest_on(&cluster, "node1_example").await;
        assert_eq!(cluster.fencing_record(FIRST).absence, None);
        assert_eq!(cluster.oob_management().requests(), [""; 0]);
    });
}

#[test]
fn a_stopped_daemon_is_fenced_only_after_the_reboot_timeout() {
    simulate(async {
        let mut cluster = with_auto_failover(11).await;
        cluster.client().run_ok(ops::set_node_parameters(&[("reboot_timeout", "60")])).await;
        assert_not_fenced(&cluster).await;
        cluster.stop_announced(SECOND, AbsenceKind::DaemonStop).await;
        assert_not_fenced(&cluster).await;
        wait_for_guest_on(&cluster, "node3_example").await;
        cluster.assert_invariants().await;
    });
}

#[test]
fn by_policy_guests_migrate_before_their_machine_shuts_down() {
    simulate(async {
        let mut cluster = SimCluster::new(12, 3).await;
        let client = cluster.client();
        client.run_ok(ops::set_node_parameters(&[("shutdown_policy", "migrate")])).await;
        client.run_ok(ops::mirrored(ops::create("mirrored", SECOND), THIRD)).await;
        client.run_ok(ops::create_diskless("shared", SECOND)).await;
        client.run_ok(ops::create("local", SECOND)).await;
        cluster.stop_announced(SECOND, AbsenceKind::Shutdown).await;
        assert_eq!(cluster.guest_machines().await.len(), 2);
    });
}

#[test]
fn an_interrupted_power_off_is_not_resumed_for_a_node_that_has_recovered() {
    simulate(async {
        let mut cluster = with_voters(13, SECOND).await;
        cluster.crash_agent_at(FIRST, CrashSpec { call: "node.oob", at: CrashAt::AfterIntent });
        cluster.isolate(SECOND);
        cluster.wait_until("the master dies", |cluster| cluster.is_down(FIRST)).await;
        cluster.rejoin(SECOND);
        tokio::time::sleep(Duration::from_secs(15)).await;
        cluster.restart(FIRST).await;
        cluster.wait_until_idle().await;
        assert!(!cluster.is_down(SECOND));
    });
}

#[test]
fn the_last_node_of_a_stopped_cluster_gets_time_to_return() {
    simulate(async {
        let mut cluster = with_voters(14, THIRD).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        for machine in [SECOND, FIRST, THIRD] {
            cluster.stop_announced(machine, AbsenceKind::DaemonStop).await;
        }
        cluster.restart(FIRST).await;
        cluster.restart(SECOND).await;
        assert_not_fenced(&cluster).await;
    });
}

#[derive(serde::Deserialize)]
struct NodeMemory {
    mfree: u32,
}

impl gantry_client::View for NodeMemory {
    const RESOURCE: Resource = Resource::Node;
}

#[test]
fn shared_instances_fail_over_to_the_node_with_memory_and_not_to_the_emptiest() {
    simulate(async {
        let mut cluster = with_auto_failover(1).await;
        let client = cluster.client();
        client.run_ok(ops::remove("web1")).await;
        let third: NodeMemory =
            client.get(ops::node_name(THIRD).as_str()).await.expect("it exists");
        let create = |name, machine, memory_mib: u32| {
            let mut op = ops::create_diskless(name, machine);
            op.beparams.minmem = Some(memory_mib);
            op.beparams.maxmem = Some(memory_mib);
            op.ignore_ipolicy = true;
            op
        };
        client.run_ok(create("large", THIRD, third.mfree - 256)).await;
        for name in ["small1", "small2"] {
            client.run_ok(create(name, FIRST, 128)).await;
        }
        client.run_ok(create("victim", SECOND, 512)).await;
        let first = cluster.node(FIRST);
        cluster.lose_power(SECOND, None).await;
        cluster
            .wait_for_state("it has moved", |state| {
                state.find_instance("victim").expect("it exists").primary == first
            })
            .await;
        cluster.wait_until_idle().await;
        assert_eq!(fencing_job_statuses(&cluster), [JobStatus::Success; 2]);
    });
}

#[test]
fn a_guest_that_its_user_has_shut_down_is_not_started_elsewhere() {
    simulate(async {
        let mut cluster = with_auto_failover(1).await;
        let uuid = cluster.client().find_instance_uuid("web1").await.expect("it exists");
        cluster.guests().user_shutdown(uuid).await.expect("shuts down");
        cluster
            .wait_for_state("it is noticed", |state| !state.should_run(&state.instances[&uuid]))
            .await;
        cluster.lose_power(SECOND, None).await;
        tokio::time::sleep(FAILOVER_TIMEOUT).await;
        assert_eq!(guest_nodes(&cluster).await, [""; 0]);
    });
}

#[test]
fn a_dead_node_is_fenced_although_the_masters_tasks_have_panicked() {
    simulate(async {
        let mut cluster = with_auto_failover(1).await;
        let reconcilers = ["fencing", "incidents", "master-ip", "membership", "notifications"];
        for name in reconcilers {
            assert!(cluster.system(FIRST).inject_task_panic(name), "{name} does not run");
        }
        cluster.lose_power(SECOND, None).await;
        wait_for_guest_on(&cluster, "node3_example").await;
        let tasks = cluster.system(FIRST).background_tasks();
        let restarted = tasks.iter().filter(|task| task.restarts == 1 && !task.is_down);
        let paths: Vec<String> = restarted.map(|task| task.path.to_string()).collect();
        assert_eq!(paths, reconcilers.map(|name| format!("/tasks/{name}")));
    });
}

/// Freezes the second daemon in the middle of the start of `web1`, and returns the job.
async fn freeze_during_start(cluster: &SimCluster) -> JobId {
    let client = cluster.client();
    client.run_ok(ops::mirrored(ops::create("web1", SECOND), THIRD)).await;
    client.run_ok(ops::shutdown("web1")).await;
    cluster.guests().injector().set_latency(Duration::from_secs(1));
    let job = client.submit_one(ops::startup("web1")).await;
    wait_for_guest_on(cluster, "node2_example").await;
    cluster.pause(SECOND);
    assert_eq!(cluster.guest_machines().await, [], "the guest does not execute yet");
    job
}

#[test]
fn a_daemon_that_wakes_after_a_failover_does_not_finish_starting_the_guest() {
    simulate(async {
        let cluster = SimCluster::new(16, 3).await;
        freeze_during_start(&cluster).await;
        let client = cluster.client();
        let offline =
            NodeSetParams { offline: Some(true), force: true, ..ops::modify_node(SECOND) };
        client.run_ok(offline).await;
        client.run_ok(InstanceFailover { ignore_consistency: true, ..ops::failover("web1") }).await;
        client.run_ok(ops::startup("web1")).await;
        cluster.resume(SECOND);
        for _ in 0..600 {
            assert_eq!(cluster.guest_machines().await, [THIRD]);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(guest_nodes(&cluster).await, ["node3_example"], "no emulator is left");
    });
}

#[test]
fn a_daemon_that_wakes_finishes_a_start_that_its_job_still_waits_for() {
    simulate(async {
        let cluster = SimCluster::new(17, 3).await;
        let job = freeze_during_start(&cluster).await;
        tokio::time::sleep(Duration::from_secs(20)).await;
        cluster.resume(SECOND);
        cluster.client().wait(job).await.expect_success();
        assert_eq!(cluster.guest_machines().await, [SECOND]);
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_power_off_by_a_deposed_master_cannot_hit_a_node_that_is_online_again() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(18, 4, 3).await;
        cluster.wait_for_raft_members(3, 0).await;
        enable_auto_failover(&cluster, FOURTH, THIRD).await;
        let management = cluster.oob_management().clone();
        management.delay_next_request(Duration::from_secs(55));
        cluster.isolate(FOURTH);
        cluster.wait_until("the power-off begins", |_| !management.requests().is_empty()).await;
        cluster.isolate(FIRST);
        wait_for_guest_on(&cluster, "node3_example").await;

        let client = cluster.client_at(THIRD);
        let online = || NodeSetParams {
            offline: Some(false),
            powered: Some(true),
            ..ops::modify_node(FOURTH)
        };
        cluster.rejoin(FOURTH);
        cluster.restart(FOURTH).await;
        let master = cluster.leader().expect("the others have elected one");
        cluster
            .wait_until("the node has found the new master", |cluster| {
                let link = cluster.system(master).link().expect("it runs");
                link.is_connected(cluster.node(FOURTH).into())
            })
            .await;
        let refusal = client.submit_and_wait(online()).await.fault.expect("it is too early");
        assert!(refusal.message.contains("can still take effect"), "{refusal:?}");
        cluster.wait_until("the old power-off arrives", |cluster| cluster.is_down(FOURTH)).await;

        cluster.restart(FOURTH).await;
        tokio::time::sleep(Duration::from_secs(80)).await;
        client.run_ok(online()).await;
    });
}
