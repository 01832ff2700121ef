//! Tests in which one replica of a disk misses writes.
//!
//! `web1` runs on the second node, and has its other replica on the third.

use std::collections::BTreeMap;

use gantry_model::config::replicas::StaleReason;
use gantry_model::opcodes::{
    ClusterSetParams, InstanceFailover, InstanceResolveSplitBrain, NodeSetParams, OpRequest,
    ReplaceMode,
};
use gantry_runtime::simulate;
use gantry_storage::fake::FakeLink;
use gantry_tests::{MachineNumber, OOB_PROGRAM, SimCluster, ops, simulate_guest_writes};

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);
const THIRD: MachineNumber = MachineNumber(3);

async fn mirrored_cluster(seed: u64) -> SimCluster {
    let cluster = SimCluster::new(seed, 3).await;
    cluster.client().run_ok(ops::mirrored(ops::create("web1", SECOND), THIRD)).await;
    cluster
}

async fn fenced_cluster(seed: u64) -> SimCluster {
    let cluster = mirrored_cluster(seed).await;
    let ndparams = Some(BTreeMap::from([("oob_program".to_owned(), OOB_PROGRAM.to_owned())]));
    cluster.client().run_ok(NodeSetParams { ndparams, ..ops::modify_node(SECOND) }).await;
    cluster
        .client()
        .run_ok(ClusterSetParams { auto_failover: Some(true), ..Default::default() })
        .await;
    cluster
}

async fn set_link(cluster: &SimCluster, link: FakeLink) {
    let disk = *cluster.state().replicas.keys().next().expect("web1 has a disk");
    cluster.disks().set_link(disk, link).await.expect("a store in memory");
}

/// Lets the guest write, and returns the nodes whose replica has writes that its peer lacks.
async fn write(cluster: &SimCluster) -> Vec<String> {
    simulate_guest_writes(cluster.guests(), cluster.disks()).await;
    let disks = cluster.disks().disks().await.expect("a store in memory").into_iter();
    disks
        .filter(|disk| disk.replica.is_some_and(|replica| replica.is_ahead))
        .map(|disk| disk.node)
        .collect()
}

async fn wait_for_record(cluster: &SimCluster, expected: Option<(MachineNumber, StaleReason)>) {
    let expected = expected.map(|(machine, reason)| (cluster.node(machine), reason));
    cluster
        .wait_for_state("the log knows the replicas", |state| {
            state
                .replicas
                .values()
                .all(|set| set.stale.map(|stale| (stale.node, stale.reason)) == expected)
        })
        .await;
}

async fn set_offline(cluster: &SimCluster, machine: MachineNumber, is_offline: bool) {
    cluster
        .client()
        .run_ok(NodeSetParams {
            offline: Some(is_offline),
            force: true,
            ..ops::modify_node(machine)
        })
        .await;
}

async fn lose_primary(cluster: &mut SimCluster) {
    cluster.lose_power(SECOND, None).await;
    set_offline(cluster, SECOND, true).await;
}

async fn assert_refused(cluster: &SimCluster, op: impl Into<OpRequest>, reason: &str) {
    let fault = cluster.client().submit_and_wait(op).await.fault.expect("a refusal").one_line();
    assert!(fault.contains(reason), "{fault}");
}

fn forced_failover() -> InstanceFailover {
    InstanceFailover { ignore_consistency: true, ..ops::failover("web1") }
}

fn resolve(keep: MachineNumber) -> InstanceResolveSplitBrain {
    InstanceResolveSplitBrain {
        instance_name: ops::instance_name("web1"),
        keep_node: ops::node_name(keep),
    }
}

/// The primary node has written without its peer and then crashed. The secondary node was isolated
/// and does not know that it is stale.
async fn with_stale_secondary(seed: u64) -> SimCluster {
    let mut cluster = mirrored_cluster(seed).await;
    cluster.isolate(THIRD);
    set_link(&cluster, FakeLink::Cut).await;
    assert_eq!(write(&cluster).await, ["node2_example"]);
    wait_for_record(&cluster, Some((THIRD, StaleReason::Behind))).await;
    lose_primary(&mut cluster).await;
    cluster.rejoin(THIRD);
    cluster.client().run_ok(ops::delay_on(THIRD, 1)).await;
    cluster
}

async fn with_split_brain(seed: u64) -> SimCluster {
    let mut cluster = with_stale_secondary(seed).await;
    cluster.client().run_ok(forced_failover()).await;
    assert_eq!(write(&cluster).await.len(), 2);
    cluster.restart(SECOND).await;
    set_offline(&cluster, SECOND, false).await;
    set_link(&cluster, FakeLink::Up).await;
    cluster
}

#[test]
fn a_failover_to_a_replica_that_was_cut_off_is_refused() {
    simulate(async {
        let cluster = with_stale_secondary(1).await;
        assert_refused(&cluster, ops::failover("web1"), "has missed all writes since").await;
    });
}

#[test]
fn a_replica_that_has_caught_up_takes_over_without_force() {
    simulate(async {
        let mut cluster = mirrored_cluster(2).await;
        set_link(&cluster, FakeLink::Cut).await;
        write(&cluster).await;
        wait_for_record(&cluster, Some((THIRD, StaleReason::Behind))).await;
        set_link(&cluster, FakeLink::Up).await;
        wait_for_record(&cluster, None).await;
        lose_primary(&mut cluster).await;
        cluster.client().run_ok(ops::failover("web1")).await;
    });
}

#[test]
fn an_unattended_failover_is_refused_without_fencing() {
    simulate(async {
        let mut cluster = mirrored_cluster(3).await;
        lose_primary(&mut cluster).await;
        let automatic = InstanceFailover { unattended: true, ..ops::failover("web1") };
        assert_refused(&cluster, automatic, "Gantry cannot tell").await;
    });
}

#[test]
fn a_replica_that_was_never_filled_cannot_be_forced() {
    simulate(async {
        let mut cluster = mirrored_cluster(4).await;
        cluster.disks().set_syncs_paused(true);
        cluster
            .client()
            .submit_one(ops::replace_disks("web1", ReplaceMode::OnSecondary, FIRST))
            .await;
        wait_for_record(&cluster, Some((THIRD, StaleReason::Incomplete))).await;
        lose_primary(&mut cluster).await;
        assert_refused(&cluster, forced_failover(), "was never copied completely").await;
    });
}

#[test]
fn an_isolated_primary_with_fencing_writes_nothing_that_a_failover_would_lose() {
    simulate(async {
        let cluster = fenced_cluster(5).await;
        cluster.isolate(SECOND);
        set_link(&cluster, FakeLink::Cut).await;
        assert!(write(&cluster).await.is_empty());
        wait_for_record(&cluster, Some((SECOND, StaleReason::Behind))).await;
        cluster.wait_until_idle().await;
        assert_eq!(write(&cluster).await, ["node3_example"]);
    });
}

#[test]
fn a_fenced_guest_continues_while_no_job_can_run() {
    simulate(async {
        let cluster = fenced_cluster(6).await;
        cluster.client().run_ok(ops::set_max_running_jobs(1)).await;
        cluster.client().submit_one(ops::delay_on(SECOND, 3_600_000)).await;
        set_link(&cluster, FakeLink::Cut).await;
        assert!(write(&cluster).await.is_empty());
        wait_for_record(&cluster, Some((THIRD, StaleReason::Behind))).await;
        // Wait (in simulated time) for the reply to reach the node.
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        assert_eq!(write(&cluster).await, ["node2_example"]);
    });
}

#[test]
fn no_job_deletes_a_side_of_a_split_brain() {
    simulate(async {
        let cluster = with_split_brain(7).await;
        for mode in [ReplaceMode::OnPrimary, ReplaceMode::OnSecondary, ReplaceMode::NewSecondary] {
            assert_refused(
                &cluster,
                ops::replace_disks("web1", mode, FIRST),
                "resolve-split-brain",
            )
            .await;
        }
        cluster.client().run_ok(ops::shutdown("web1")).await;
        assert_refused(&cluster, ops::convert("web1", None), "resolve-split-brain").await;
    });
}

#[test]
fn a_new_replica_does_not_overwrite_an_old_copy_with_writes_of_its_own() {
    simulate(async {
        let mut cluster = with_stale_secondary(8).await;
        cluster.client().run_ok(forced_failover()).await;
        // The fake has one link for all replicas, so the copy fails after the node has changed.
        cluster
            .client()
            .submit_and_wait(ops::replace_disks("web1", ReplaceMode::NewSecondary, FIRST))
            .await;
        cluster.restart(SECOND).await;
        set_offline(&cluster, SECOND, false).await;
        let move_back = ops::replace_disks("web1", ReplaceMode::NewSecondary, SECOND);
        assert_refused(&cluster, move_back, "has an old copy").await;
    });
}

#[test]
fn a_split_brain_is_resolved_for_the_running_guest() {
    simulate(async {
        let cluster = with_split_brain(9).await;
        cluster.client().run_ok(resolve(THIRD)).await;
        assert!(write(&cluster).await.is_empty());
        wait_for_record(&cluster, None).await;
    });
}

#[test]
fn the_secondary_side_of_a_split_brain_is_kept_once_the_guest_has_stopped() {
    simulate(async {
        let cluster = with_split_brain(10).await;
        assert_refused(&cluster, resolve(SECOND), "shut it down first").await;
        cluster.client().run_ok(ops::shutdown("web1")).await;
        cluster.client().run_ok(resolve(SECOND)).await;
        wait_for_record(&cluster, None).await;
    });
}
