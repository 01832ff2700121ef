//! Tests of voters whose messages are slow, as on overloaded machines.

use std::time::Duration;

use gantry_store::Compaction;

use crate::cluster::TestCluster;
use crate::fixtures::{TIMEOUT, submit_one};

/// A round trip then exceeds both the heartbeat interval and the minimum election timeout.
const DELAY: Duration = Duration::from_millis(160);

#[tokio::test(start_paused = true)]
async fn a_leader_with_slow_followers_keeps_committing() {
    let (cluster, term) = TestCluster::with_voters(3, 1, Compaction::default()).await;
    let leader = cluster.wait_for_leader_except(&[]).await;
    cluster.network.slow_down(DELAY);
    tokio::time::sleep(Duration::from_secs(10)).await;
    submit_one(&leader, term, 1).await.expect("committed in the same term");
}

#[tokio::test(start_paused = true)]
async fn slow_voters_elect_a_leader() {
    let (mut cluster, _) = TestCluster::with_voters(3, 1, Compaction::default()).await;
    let old = cluster.wait_for_leader_except(&[]).await.node();
    cluster.network.slow_down(DELAY);
    cluster.kill(old);
    tokio::time::sleep(Duration::from_secs(30)).await;
    let leader = cluster.wait_for_leader_except(&[old]).await;
    leader.take_over(TIMEOUT).await.expect("takes over");
}
