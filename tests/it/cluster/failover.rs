//! Tests of migration and failover while the primary node is healthy, dead, or only presumed dead.

use gantry_hv::fake::FakeGuestInfo;
use gantry_model::opcodes::{InstanceCreate, InstanceShutdown, JobStatus, NodeSetParams};
use gantry_model::query::{Cell, Resource};
use gantry_node::{CrashAt, CrashSpec};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);

/// Creates `web1` on the second node, with its secondary on the first.
async fn with_mirrored(seed: u64) -> SimCluster {
    let cluster = SimCluster::new(seed, 2).await;
    cluster.client().run_ok(ops::mirrored(ops::create("web1", SECOND), FIRST)).await;
    cluster
}

fn set_offline(machine: MachineNumber, offline: bool) -> NodeSetParams {
    NodeSetParams { offline: Some(offline), ..ops::modify_node(machine) }
}

/// Cuts the power of the whole machine, which also stops its guests and disks.
async fn cut_power(cluster: &mut SimCluster, machine: MachineNumber) {
    cluster.crash(machine);
    let name = format!("node{}_example", machine.0);
    cluster.guests().cut_power(&name).await.expect("an in-memory fake");
    cluster.disks().cut_power(&name).await.expect("an in-memory fake");
}

async fn guest_nodes(cluster: &SimCluster) -> Vec<String> {
    let running = cluster.guests().list_guests().await.expect("an in-memory fake");
    running.into_iter().map(|guest| guest.node).collect()
}

async fn query_column(cluster: &SimCluster, resource: Resource, field: &str) -> Vec<Cell> {
    let table = cluster.client().query(resource, &[field], &[]).await.expect("a table");
    table.rows.into_iter().map(|mut row| row.remove(0)).collect()
}

// covers: S38 S39 S88 C63 C64
#[test]
fn an_instance_migrates_to_its_secondary_and_fails_back() {
    simulate(async {
        let cluster = with_mirrored(1).await;
        let listed = |value: serde_json::Value| Cell::Value(value);
        let secondaries = query_column(&cluster, Resource::Instance, "snodes").await;
        assert_eq!(secondaries, [listed(serde_json::json!(["node1.example"]))]);
        let secondary_instances = query_column(&cluster, Resource::Node, "sinst_list").await;
        let expected = [serde_json::json!(["web1"]), serde_json::json!([])].map(Cell::Value);
        assert_eq!(secondary_instances, expected);
        cluster.client().run_ok(ops::migrate("web1")).await;
        assert_eq!(guest_nodes(&cluster).await, ["node1_example"]);
        cluster.assert_invariants().await;
        cluster.client().run_ok(ops::failover("web1")).await;
        assert_eq!(guest_nodes(&cluster).await, ["node2_example"]);
        cluster.assert_invariants().await;
        let refused = cluster.client().submit_and_wait(ops::remove_node(FIRST)).await;
        assert_eq!(refused.status, JobStatus::Error);
    });
}

// covers: S4 S87 I19
#[test]
fn an_instance_fails_over_from_a_dead_offline_node_and_migrates_back() {
    simulate(async {
        let mut cluster = with_mirrored(2).await;
        cut_power(&mut cluster, SECOND).await;
        let refused = cluster.client().submit_and_wait(ops::failover("web1")).await;
        let text = refused.fault.expect("refused").message;
        assert!(text.contains("gnt-node modify --offline yes node2.example"), "{text}");
        assert_eq!(guest_nodes(&cluster).await, [""; 0]);

        cluster.client().run_ok(set_offline(SECOND, true)).await;
        cluster.client().run_ok(ops::failover("web1")).await;
        assert_eq!(guest_nodes(&cluster).await, ["node1_example"]);
        cluster.assert_invariants().await;

        cluster.restart(SECOND).await;
        cluster.client().run_ok(set_offline(SECOND, false)).await;
        // The migration first resyncs the writes that the node has missed.
        cluster.client().run_ok(ops::migrate("web1")).await;
        assert_eq!(guest_nodes(&cluster).await, ["node2_example"]);
        cluster.assert_invariants().await;
    });
}

// covers: I19
#[test]
fn an_outdated_guest_on_an_offline_node_is_stopped_when_the_node_returns() {
    simulate(async {
        let cluster = with_mirrored(3).await;
        cluster.partition(FIRST, SECOND);
        cluster.client().run_ok(set_offline(SECOND, true)).await;
        let stop = InstanceShutdown { ignore_offline_nodes: true, ..ops::shutdown("web1") };
        cluster.client().run_ok(stop).await;
        cluster.client().run_ok(ops::failover("web1")).await;
        assert_eq!(guest_nodes(&cluster).await, ["node2_example"], "the node was unreachable");

        cluster.heal(FIRST, SECOND);
        let back = cluster.client().run_ok(set_offline(SECOND, false)).await;
        let messages: Vec<&str> = back.log.iter().map(|line| line.text.as_str()).collect();
        let expected = "Node node2.example still runs an outdated guest of instance web1";
        assert!(messages.iter().any(|line| line.contains(expected)), "{messages:?}");
        assert_eq!(guest_nodes(&cluster).await, [""; 0]);
        cluster.client().run_ok(ops::startup("web1")).await;
        assert_eq!(guest_nodes(&cluster).await, ["node1_example"]);
        cluster.assert_invariants().await;
    });
}

// covers: I17 D87
#[test]
fn a_migration_waits_until_the_replicas_are_in_sync() {
    simulate(async {
        let cluster = with_mirrored(4).await;
        cluster.disks().cut_power("node1_example").await.expect("an in-memory fake");
        cluster.disks().set_syncs_paused(true);
        let client = cluster.client();
        let migration =
            tokio::task::spawn_local(
                async move { client.submit_and_wait(ops::migrate("web1")).await },
            );
        tokio::time::sleep(std::time::Duration::from_secs(30)).await;
        assert_eq!(guest_nodes(&cluster).await, ["node2_example"]);
        cluster.disks().set_syncs_paused(false);
        assert_eq!(migration.await.expect("no panic").status, JobStatus::Success);
        assert_eq!(guest_nodes(&cluster).await, ["node1_example"]);
        cluster.assert_invariants().await;
    });
}

// covers: I19 P30
#[test]
fn a_node_that_is_marked_offline_while_it_runs_guests_is_asked_to_stop_them() {
    simulate(async {
        let cluster = with_mirrored(4).await;
        let refused = cluster.client().submit_and_wait(set_offline(SECOND, true)).await;
        let text = refused.fault.expect("it runs a guest").message;
        assert!(text.contains("runs 1 instance(s): web1"), "{text}");
        cluster.client().run_ok(NodeSetParams { force: true, ..set_offline(SECOND, true) }).await;
        assert_eq!(guest_nodes(&cluster).await, ["node2_example"]);
        cluster.client().run_ok(ops::failover("web1")).await;
        assert_eq!(guest_nodes(&cluster).await, ["node1_example"]);
        cluster.client().run_ok(set_offline(SECOND, false)).await;
        assert_eq!(guest_nodes(&cluster).await, ["node1_example"]);
        cluster.assert_invariants().await;
    });
}

/// The guest may have run on the target, so its old memory may no longer match its disks.
#[test]
fn a_guest_whose_target_dies_during_the_migration_is_restarted() {
    for at in CrashAt::ALL {
        simulate(async {
            let cluster = SimCluster::new(6, 2).await;
            cluster.client().run_ok(ops::mirrored(ops::create("web1", FIRST), SECOND)).await;
            let client = cluster.client();
            cluster.crash_agent_at(SECOND, CrashSpec { call: "instance.resume", at });
            let migration = tokio::task::spawn_local(async move {
                client.submit_and_wait(ops::migrate("web1")).await
            });
            cluster.wait_until("the target dies", |cluster| cluster.is_down(SECOND)).await;
            cluster.guests().cut_power("node2_example").await.expect("an in-memory fake");
            cluster.disks().cut_power("node2_example").await.expect("an in-memory fake");
            cluster.client().run_ok(set_offline(SECOND, true)).await;
            assert_eq!(migration.await.expect("no panic").status, JobStatus::Error);
            let executes = |guests: Vec<FakeGuestInfo>| guests.iter().any(|guest| guest.executes);
            while !executes(cluster.guests().list_guests().await.expect("an in-memory fake")) {
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
            assert_eq!(guest_nodes(&cluster).await, ["node1_example"]);
            cluster.assert_invariants().await;
        });
    }
}

/// A downtime that is longer than jobs wait for a disconnected node.
const LONG_DOWNTIME: std::time::Duration = std::time::Duration::from_secs(60);

#[test]
fn a_job_does_not_wait_for_a_node_that_has_been_down_for_long() {
    simulate(async {
        let mut cluster = SimCluster::new(5, 3).await;
        cluster.crash(MachineNumber(3));
        tokio::time::sleep(LONG_DOWNTIME).await;
        let start = tokio::time::Instant::now();
        let somewhere = InstanceCreate { pnode: None, ..ops::create("web1", FIRST) };
        cluster.client().run_ok(somewhere).await;
        let took = start.elapsed();
        assert!(took < std::time::Duration::from_secs(2), "{took:?}");
        // Once the node is back, it can be used again.
        cluster.restart(MachineNumber(3)).await;
        cluster.client().run_ok(ops::create("web2", MachineNumber(3))).await;
        cluster.assert_invariants().await;
    });
}
