//! Crashes the leader while it raises the state level: before and after each flush of the log entry
//! and of the level marker next to the log.

use std::time::Duration;

use gantry_engine::state::{Applied, Command, NEXT_LEVEL, NEXT_LEVELS, STATE_LEVEL};
use gantry_runtime::simulate;
use gantry_tests::{CrashPlan, MachineNumber, SimCluster, ops};

/// A timeout that is long enough for any commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);

const LEADER: MachineNumber = MachineNumber(1);
const OTHERS: [MachineNumber; 2] = [MachineNumber(2), MachineNumber(3)];

fn crash_plan(at: Option<usize>) -> CrashPlan {
    CrashPlan { victim: LEADER, at, victim_runs_effects: true }
}

async fn wait_for_next_level(cluster: &SimCluster) {
    let is_raised = |cluster: &SimCluster| {
        let leader = cluster.leader().and_then(|leader| cluster.store_of(leader));
        leader.is_some_and(|store| store.snapshot().level == NEXT_LEVEL)
    };
    cluster.wait_until("the level has risen", is_raised).await;
}

/// Asserts that a command of the new level is accepted, and that the level does not rise further.
async fn assert_at_next_level(cluster: &SimCluster) {
    // The state may briefly still have the master term from before the crash.
    for _ in 0..100 {
        let Some(store) = cluster.leader().and_then(|leader| cluster.store_of(leader)) else {
            tokio::time::sleep(COMMIT_TIMEOUT / 100).await;
            continue;
        };
        let command = Command::NextVersionTest { term: store.snapshot().term, value: 3 };
        if store
            .propose(command, COMMIT_TIMEOUT)
            .await
            .is_ok_and(|done| done.applied == Applied::Done)
        {
            let state = store.snapshot();
            assert_eq!((state.level, state.next_version_value), (NEXT_LEVEL, 3));
            return;
        }
        tokio::time::sleep(COMMIT_TIMEOUT / 100).await;
    }
    panic!("no leader accepts a command of the next level");
}

/// Waits for the new level, and restarts the leader if it crashes at failpoint `at`. Then checks
/// that new commands and jobs work. Returns the failpoints that were reached.
async fn finish_upgrade(cluster: &mut SimCluster, at: Option<usize>) -> Vec<String> {
    if at.is_some() {
        cluster.wait_until("the leader dies", |cluster| cluster.is_down(LEADER)).await;
    } else {
        wait_for_next_level(cluster).await;
    }
    let (points, fired) = cluster.disarm();
    assert_eq!(fired, at.is_some());
    if fired {
        cluster.restart(LEADER).await;
        wait_for_next_level(cluster).await;
    }
    assert_at_next_level(cluster).await;
    cluster.client().run_ok(ops::create("web1", LEADER)).await;
    points
}

/// Restarts a single node with the next version. Returns the failpoints that it reached until the
/// level was raised.
fn upgrade_single_node(at: Option<usize>) -> Vec<String> {
    simulate(async {
        let mut cluster = SimCluster::new(21, 1).await;
        assert_eq!(cluster.state().level, STATE_LEVEL);
        cluster.install_version(LEADER, NEXT_LEVELS);
        cluster.restart_with_crash(crash_plan(at)).await;
        let points = finish_upgrade(&mut cluster, at).await;
        cluster.assert_invariants().await;
        points
    })
}

#[test]
fn crash_of_a_single_node() {
    let points = upgrade_single_node(None);
    // The takeover, the level change and the marker: each flush has a failpoint before and after.
    assert!(points.len() >= 6, "{points:?}");
    for at in 0..points.len() {
        assert_eq!(upgrade_single_node(Some(at)), points[..=at]);
    }
}

/// Transfers the leadership to the first machine, and waits for its master term to begin.
async fn restore_leader(cluster: &SimCluster) {
    let node = cluster.node(LEADER);
    cluster.wait_until("there is a leader", |cluster| cluster.leader().is_some()).await;
    let leader = cluster.leader().expect("there is a leader");
    let store = cluster.store_of(leader).expect("it leads");
    store.transfer_leadership(node, COMMIT_TIMEOUT).await.expect("handed over");
    cluster
        .wait_until("the first node is the master", |cluster| {
            cluster.leader() == Some(LEADER) && cluster.state().master == Some(node)
        })
        .await;
}

/// Upgrades three voters. The leader crashes while it raises the level, and another takes over.
fn upgrade_three_nodes(at: Option<usize>) -> Vec<String> {
    simulate(async {
        let mut cluster = SimCluster::with_pool(22, 3, 3).await;
        cluster.wait_for_raft_members(3, 0).await;
        for upgraded in [OTHERS[0], LEADER] {
            cluster.install_version(upgraded, NEXT_LEVELS);
            cluster.restart(upgraded).await;
        }
        restore_leader(&cluster).await;
        cluster.arm(crash_plan(at));
        cluster.install_version(OTHERS[1], NEXT_LEVELS);
        cluster.restart(OTHERS[1]).await;
        finish_upgrade(&mut cluster, at).await
    })
}

#[test]
fn crash_of_the_leader_of_three_voters() {
    let points = upgrade_three_nodes(None);
    // The level change and the marker, each before and after its flush.
    assert!(points.len() >= 4, "{points:?}");
    for at in 0..points.len() {
        assert_eq!(upgrade_three_nodes(Some(at)), points[..=at]);
    }
}
