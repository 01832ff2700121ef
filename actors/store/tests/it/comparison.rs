//! Tests for divergence detection by comparing state hashes.

use std::collections::BTreeSet;
use std::time::Duration;

use gantry_model::ids::{MasterTerm, NodeUuid};
use gantry_store::formats::{RaftAnswer, RaftCall, StateHashCall};
use gantry_store::{Compaction, Leadership, ProposeError, RaftRequest, Store, StoreError};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::cluster::TestCluster;
use crate::fixtures::{TIMEOUT, error_chain, node, submit_command, submit_one};

const FREQUENT_SNAPSHOTS: Compaction = Compaction { snapshot_interval: 20, keep: 5 };

async fn submit_many(store: &Store, term: MasterTerm, requests: std::ops::Range<u128>) {
    for request in requests {
        submit_one(store, term, request).await.expect("committed");
    }
}

async fn wait_until_stopped(store: &Store) {
    let mut leadership = store.leadership();
    let stops = leadership.wait_for(|role| *role == Leadership::Stopped);
    tokio::time::timeout(TIMEOUT, stops).await.expect("it is found in time").expect("told");
}

/// The indexes at which `store` has hashed its state so far.
async fn query_hashed_indexes(store: &Store) -> Vec<u64> {
    let to = store.node();
    let points = (1..).map(|n| n * FREQUENT_SNAPSHOTS.snapshot_interval);
    let mut hashed = Vec::new();
    for index in points.take_while(|index| *index <= store.snapshot().revision.0) {
        let call = RaftCall::StateHash(StateHashCall { index });
        let request = RaftRequest::new(node(9), to, call);
        let RaftAnswer::StateHash(answer) = store.handle(request).await.answer else {
            panic!("a question for a hash is answered with one, or with none");
        };
        hashed.extend(answer.hash.map(|_| index));
    }
    hashed
}

#[tokio::test(start_paused = true)]
async fn sole_member_hashes_nothing_until_a_second_one_joins() {
    let (mut cluster, term) = TestCluster::with_voters(1, 7, FREQUENT_SNAPSHOTS).await;
    let first = cluster.wait_for_leader_except(&[]).await;
    submit_many(&first, term, 0..70).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(query_hashed_indexes(&first).await, Vec::<u64>::new(), "it is alone");

    let second = node(2);
    cluster.start_on_empty_disk(second).await;
    first.add_learner(second, TIMEOUT).await.expect("catches up");
    let joined = first.snapshot().revision.0;
    submit_many(&first, term, 100..145).await;
    cluster.assert_converged(first.snapshot().revision).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let hashed = query_hashed_indexes(&first).await;
    assert!(hashed.len() >= 2 && hashed.iter().all(|index| *index > joined), "{hashed:?}");
    assert_eq!(query_hashed_indexes(&cluster.stores[&second]).await, hashed);
}

#[tokio::test(start_paused = true)]
async fn crashes_and_restarts_cause_no_false_divergence() {
    for seed in 0..6 {
        let (mut cluster, mut term) = TestCluster::with_voters(3, seed, FREQUENT_SNAPSHOTS).await;
        let mut rng = StdRng::seed_from_u64(seed);
        for round in 0..6_u128 {
            let leader = cluster.wait_for_leader_except(&[]).await;
            let n = rng.random_range(5..60);
            submit_many(&leader, term, round * 100..round * 100 + n).await;
            let other = node(rng.random_range(1..=3));
            cluster.kill(other);
            if other == leader.node() {
                let next = cluster.wait_for_leader_except(&[other]).await;
                term = next.take_over(TIMEOUT).await.expect("takes over");
            }
            cluster.start(other).await;
        }
        let leader = cluster.wait_for_leader_except(&[]).await;
        cluster.assert_converged(leader.snapshot().revision).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        for store in cluster.stores.values() {
            assert_eq!(store.failure(), None, "seed {seed}");
        }
        let trace = cluster.network.trace();
        let n_requests = trace.iter().filter(|line| line.contains("state hash")).count();
        assert!(n_requests >= 6, "seed {seed}: only {n_requests} questions");
    }
}

#[tokio::test(start_paused = true)]
async fn diverged_follower_stops_and_the_others_continue() {
    let (mut cluster, term) = TestCluster::with_voters(3, 1, FREQUENT_SNAPSHOTS).await;
    let leader = cluster.wait_for_leader_except(&[]).await;
    let bad = node(3);
    let store = cluster.stores[&bad].clone();
    let before = store.snapshot();
    cluster.network.tamper(bad);
    submit_many(&leader, term, 0..40).await;
    wait_until_stopped(&store).await;

    let reason = store.failure().expect("says why");
    assert!(reason.contains(&format!("the state of node {bad} differs from that of")), "{reason}");
    let error = store.propose(submit_command(term, 900), TIMEOUT).await.expect_err("takes no part");
    assert!(matches!(error, ProposeError::Diverged { .. }), "{error:?}");
    let error = store.read_index(TIMEOUT).await.expect_err("serves nothing");
    assert!(matches!(error, StoreError::Diverged { .. }), "{error:?}");

    let after = store.snapshot();
    assert_eq!(after.divergence(), Some(reason.as_str()), "whoever reads it is told");
    let error =
        store.wait_for(after.revision, TIMEOUT).await.expect_err("it is not to be believed");
    assert!(matches!(error, StoreError::Diverged { .. }), "{error:?}");
    assert_eq!(before.divergence(), None, "that was read before");
    assert_eq!(leader.snapshot().divergence(), None, "those that are right");

    let revision = store.snapshot().revision;
    submit_many(&leader, term, 100..150).await;
    assert_eq!(store.snapshot().revision, revision, "it still applies");
    drop(store);

    // The node stays stopped even after a restart.
    cluster.kill(bad);
    let error = cluster.open(bad).await.expect_err("its state is wrong");
    assert!(error_chain(&error).contains("add the node again"), "{}", error_chain(&error));
    readd_node(&mut cluster, &leader, term, bad).await;
}

/// Adds the diverged node again with an empty log, as the error message advises.
async fn readd_node(cluster: &mut TestCluster, leader: &Store, term: MasterTerm, bad: NodeUuid) {
    let all: BTreeSet<NodeUuid> = cluster.ids().into_iter().collect();
    let rest: BTreeSet<NodeUuid> = all.iter().copied().filter(|id| *id != bad).collect();
    leader.change_voters(rest, TIMEOUT).await.expect("it votes no more");
    leader.remove_learner(bad, TIMEOUT).await.expect("it gets no log");
    cluster.network.stop_tampering(bad);
    cluster.start_on_empty_disk(bad).await;
    leader.add_learner(bad, TIMEOUT).await.expect("gets a snapshot");
    leader.change_voters(all, TIMEOUT).await.expect("votes again");
    submit_many(leader, term, 1_000..1_060).await;
    cluster.assert_converged(leader.snapshot().revision).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(cluster.stores.values().all(|store| store.failure().is_none()));
}

#[tokio::test(start_paused = true)]
async fn diverged_leader_stops() {
    let (cluster, term) = TestCluster::with_voters(3, 2, FREQUENT_SNAPSHOTS).await;
    let first = cluster.wait_for_leader_except(&[]).await;
    let bad = node(2);
    cluster.network.tamper(bad);
    submit_one(&first, term, 1).await.expect("committed");
    first.transfer_leadership(bad, TIMEOUT).await.expect("handed over");
    let leader = cluster.stores[&bad].clone();
    let term = leader.take_over(TIMEOUT).await.expect("takes over");
    for request in 10..60 {
        // The leader stops partway through.
        if submit_one(&leader, term, request).await.is_err() {
            break;
        }
    }
    wait_until_stopped(&leader).await;
    let next = cluster.wait_for_leader_except(&[bad]).await;
    let term = next.take_over(TIMEOUT).await.expect("takes over");
    submit_many(&next, term, 100..150).await;
    for (id, store) in &cluster.stores {
        assert_eq!(store.failure().is_some(), *id == bad, "node {id}");
    }
}

#[tokio::test(start_paused = true)]
async fn partitioned_member_is_compared_after_it_reconnects() {
    let (cluster, term) = TestCluster::with_voters(3, 3, FREQUENT_SNAPSHOTS).await;
    let leader = cluster.wait_for_leader_except(&[]).await;
    let bad = node(3);
    cluster.network.isolate(bad, &cluster.ids());
    cluster.network.tamper(bad);
    // Few enough entries that the leader sends them, and not a snapshot.
    submit_many(&leader, term, 0..18).await;
    cluster.network.heal();
    submit_many(&leader, term, 100..110).await;
    wait_until_stopped(&cluster.stores[&bad]).await;
    assert_eq!(leader.failure(), None);
}
