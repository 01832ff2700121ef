//! Tests a full disk under the Raft log of one of three members.

use std::time::Duration;

use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);
const THIRD: MachineNumber = MachineNumber(3);

async fn three_voters(seed: u64) -> SimCluster {
    let mut cluster = SimCluster::with_pool(seed, 3, 3).await;
    cluster.wait_for_raft_members(3, 0).await;
    cluster
}

async fn unresponsive_members(cluster: &SimCluster, observer: MachineNumber) -> Vec<String> {
    cluster.client_at(observer).query_cluster().await.expect("an answer").raft_members.silent
}

#[test]
fn the_others_continue_and_the_master_reports_the_failed_member() {
    simulate(async {
        let mut cluster = three_voters(81).await;
        assert_eq!(unresponsive_members(&cluster, FIRST).await, [""; 0]);
        cluster.fill_log_disk(THIRD, Some(0));
        let client = cluster.client();
        client.run_ok(ops::create("web1", SECOND)).await;
        client.run_ok(ops::create("web2", THIRD)).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(unresponsive_members(&cluster, SECOND).await, [cluster.name(THIRD).as_str()]);
        // The operator frees some space.
        cluster.fill_log_disk(THIRD, None);
        cluster.restart(THIRD).await;
        cluster.wait_for_raft_members(3, 0).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(unresponsive_members(&cluster, FIRST).await, [""; 0]);
        cluster.assert_invariants().await;
    });
}

#[test]
fn another_node_takes_over_from_a_master_with_a_full_disk_and_no_request_fails() {
    simulate(async {
        let mut cluster = three_voters(82).await;
        cluster.fill_log_disk(FIRST, Some(0));
        // One client talks to the node with the full disk, the other to a follower.
        let leader_client = cluster.client_at(FIRST);
        let follower_client = cluster.client_at(SECOND);
        let submitted = futures_util::future::join(
            leader_client.submit_one(ops::create("web1", SECOND)),
            follower_client.submit_one(ops::create("web2", THIRD)),
        );
        let (first, second) = submitted.await;
        leader_client.wait(first).await.expect_success();
        follower_client.wait(second).await.expect_success();
        assert_ne!(cluster.leader(), Some(FIRST));
        cluster.fill_log_disk(FIRST, None);
        cluster.restart(FIRST).await;
        cluster.assert_invariants().await;
    });
}
