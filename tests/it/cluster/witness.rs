//! Tests of a witness, which lets either of two candidates keep a quorum but is never the master.

use std::time::Duration;

use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);
const WITNESS: MachineNumber = MachineNumber(3);

/// Two candidates, and a third machine that is a witness.
async fn two_and_a_witness(seed: u64) -> SimCluster {
    let mut cluster = SimCluster::with_pool(seed, 3, 2).await;
    let client = cluster.client();
    let job = client.submit_one(ops::witness(WITNESS)).await;
    cluster.wait_for_raft_members(3, 0).await;
    client.wait(job).await.expect_success();
    cluster
}

fn master_of(cluster: &SimCluster) -> Option<MachineNumber> {
    let master = cluster.store_of(cluster.leader()?)?.snapshot().master?;
    [FIRST, SECOND, WITNESS].into_iter().find(|machine| cluster.node(*machine) == master)
}

#[test]
fn one_of_two_candidates_keeps_a_quorum_with_the_witness() {
    simulate(async {
        let mut cluster = two_and_a_witness(501).await;
        cluster.client().run_ok(ops::create("web1", SECOND)).await;
        cluster.crash(FIRST);
        let second_is_master = |cluster: &SimCluster| master_of(cluster) == Some(SECOND);
        cluster.wait_until("the other candidate is the master", second_is_master).await;
        cluster.client_at(SECOND).run_ok(ops::create("web2", SECOND)).await;
        cluster.restart(FIRST).await;
        cluster.assert_invariants().await;
    });
}

#[test]
fn an_elected_witness_transfers_leadership_and_never_becomes_master() {
    simulate(async {
        let cluster = two_and_a_witness(502).await;
        let leader = cluster.leader().expect("somebody leads");
        let store = cluster.store_of(leader).expect("it has power");
        let witness = cluster.node(WITNESS);
        store.transfer_leadership(witness, Duration::from_secs(10)).await.expect("it is elected");
        let candidate_leads =
            |cluster: &SimCluster| cluster.leader().is_some_and(|leader| leader != WITNESS);
        cluster.wait_until("a candidate leads", candidate_leads).await;
        cluster.client().run_ok(ops::create("web1", SECOND)).await;
        assert_ne!(cluster.state().master, Some(witness));
        cluster.assert_invariants().await;
    });
}

#[test]
fn the_cluster_works_while_the_witness_is_down() {
    simulate(async {
        let mut cluster = two_and_a_witness(503).await;
        cluster.crash(WITNESS);
        cluster.client().run_ok(ops::create("web1", SECOND)).await;
        cluster.restart(WITNESS).await;
        cluster.assert_invariants().await;
    });
}
