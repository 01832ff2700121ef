//! Tests that a busy log shares its flushes and messages among entries.

use std::time::Duration;

use futures_util::future::join_all;
use gantry_model::ids::JobId;
use gantry_store::Compaction;

use crate::cluster::TestCluster;
use crate::fixtures::submit_one;

/// The disk takes no time here, so without batches each proposal would have its own flush.
#[tokio::test(start_paused = true)]
async fn proposals_that_arrive_during_a_commit_share_a_flush_and_keep_their_order() {
    let (cluster, term) = TestCluster::with_voters(3, 1, Compaction::default()).await;
    let leader = &cluster.wait_for_leader_except(&[]).await;
    submit_one(leader, term, 0).await.expect("committed");
    let (before, _) = leader.flush_stats();
    let submit_later = |number: u64| async move {
        tokio::time::sleep(Duration::from_millis(number)).await;
        submit_one(leader, term, u128::from(number)).await.expect("committed")
    };
    let jobs = join_all((1..=200).map(submit_later)).await;
    assert_eq!(jobs, (2..=201).map(JobId).collect::<Vec<_>>());
    let (after, _) = leader.flush_stats();
    assert!(after - before <= 110, "{} flushes for 200 proposals", after - before);
}

#[tokio::test(start_paused = true)]
async fn consecutive_entries_carry_the_commit_index_and_the_last_commit_is_announced() {
    let (cluster, term) = TestCluster::with_voters(3, 2, Compaction::default()).await;
    let leader = cluster.wait_for_leader_except(&[]).await;
    let count_empty_appends =
        || cluster.network.trace().iter().filter(|line| line.ends_with("append 0")).count();
    submit_one(&leader, term, 0).await.expect("committed");
    let before = count_empty_appends();
    for request in 1..=50 {
        submit_one(&leader, term, request).await.expect("committed");
    }
    let n_empty = count_empty_appends() - before;
    assert!(n_empty <= 15, "{n_empty} appends without entries are more than the heartbeats");

    let committed_at = tokio::time::Instant::now();
    cluster.assert_converged(leader.snapshot().revision).await;
    assert!(committed_at.elapsed() < Duration::from_millis(30), "it waited for a heartbeat");
}
