//! Tests for Raft members that support different state levels.
//!
//! A newer release is simulated by supporting one additional level.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;

use gantry_engine::state::{Applied, Command, STATE_LEVEL, STATE_LEVELS};
use gantry_model::ids::{JobId, MasterTerm, NodeUuid};
use gantry_model::levels::Levels;
use gantry_store::disk::{Disk, FaultyDisk};
use gantry_store::{
    Committed, Compaction, Leadership, LevelError, OpenError, ProposeError, Store, StoreConfig,
    StoreError,
};

use crate::cluster::TestCluster;
use crate::fixtures::{
    TIMEOUT, bootstrap, error_chain, node, simulated_config, submit_command, submit_one,
};

const FREQUENT_SNAPSHOTS: Compaction = Compaction { snapshot_interval: 20, keep: 5 };
const NEXT_LEVEL: u32 = STATE_LEVEL + 1;
const NEWER_LEVELS: Levels = Levels { lowest: STATE_LEVEL, newest: NEXT_LEVEL };

/// Makes `nodes` support one more level than this binary.
fn newer_nodes<const N: usize>(nodes: [u128; N]) -> BTreeMap<NodeUuid, Levels> {
    nodes.map(|number| (node(number), NEWER_LEVELS)).into()
}

/// Starts three nodes, of which the third runs the older release.
async fn start_mixed_cluster(seed: u64) -> (TestCluster, MasterTerm, Store) {
    let (cluster, term) =
        TestCluster::with_levels(3, seed, FREQUENT_SNAPSHOTS, newer_nodes([1, 2])).await;
    let leader = cluster.wait_for_leader_except(&[node(3)]).await;
    (cluster, term, leader)
}

async fn raise_level(store: &Store, term: MasterTerm) -> Committed {
    let to = store.snapshot().level + 1;
    store.propose(Command::RaiseLevel { term, to }, TIMEOUT).await.expect("committed")
}

async fn wait_until_stopped(store: &Store) {
    let mut leadership = store.leadership();
    let stops = leadership.wait_for(|role| *role == Leadership::Stopped);
    tokio::time::timeout(TIMEOUT, stops).await.expect("in time").expect("told");
}

fn too_new() -> LevelError {
    LevelError::TooNew { found: NEXT_LEVEL, known: STATE_LEVEL }
}

/// Checks that the node's store refuses to open, and returns the level error.
async fn expect_level_error(cluster: &TestCluster, id: NodeUuid) -> LevelError {
    let error = cluster.open(id).await.expect_err("it does not know this level");
    let OpenError::Level { source, .. } = &error else { panic!("{}", error_chain(&error)) };
    source.clone()
}

#[tokio::test(start_paused = true)]
async fn outdated_member_stops_when_the_level_rises_and_the_others_continue() {
    let (mut cluster, term, leader) = start_mixed_cluster(1).await;
    submit_one(&leader, term, 1).await.expect("the old one is a member like any");
    assert_eq!(raise_level(&leader, term).await.applied, Applied::Done);
    let old = cluster.stores[&node(3)].clone();
    wait_until_stopped(&old).await;
    assert_eq!(old.failure(), Some(too_new().to_string()));
    assert_eq!(old.snapshot().level, STATE_LEVEL, "nothing of the new level is shown");
    let error = old.read_index(TIMEOUT).await.expect_err("it serves nothing");
    assert!(matches!(error, StoreError::Level(_)), "{}", error_chain(&error));
    let error = submit_one(&old, term, 2).await.expect_err("nor does it propose");
    assert_eq!(error, ProposeError::Level(too_new()));
    submit_one(&leader, term, 3).await.expect("two of three go on");

    cluster.kill(node(3));
    assert_eq!(expect_level_error(&cluster, node(3)).await, too_new());
    cluster.levels = newer_nodes([1, 2, 3]);
    cluster.start(node(3)).await;
    submit_one(&leader, term, 4).await.expect("committed");
    cluster.assert_converged(leader.snapshot().revision).await;
}

#[tokio::test(start_paused = true)]
async fn outdated_member_that_was_down_stops_when_it_returns() {
    let (mut cluster, term, leader) = start_mixed_cluster(2).await;
    cluster.kill(node(3));
    raise_level(&leader, term).await;
    cluster.start(node(3)).await;
    wait_until_stopped(&cluster.stores[&node(3)]).await;
    assert_eq!(cluster.stores[&node(3)].failure(), Some(too_new().to_string()));
    cluster.kill(node(3));
    assert_eq!(expect_level_error(&cluster, node(3)).await, too_new());
}

#[tokio::test(start_paused = true)]
async fn snapshot_of_a_newer_level_is_rejected() {
    let (mut cluster, term, leader) = start_mixed_cluster(3).await;
    cluster.kill(node(3));
    raise_level(&leader, term).await;
    for request in 0..60 {
        submit_one(&leader, term, request).await.expect("committed");
    }
    // The entries that the node lacks have been purged from the log.
    cluster.start(node(3)).await;
    let old = cluster.stores[&node(3)].clone();
    wait_until_stopped(&old).await;
    assert!(cluster.network.n_chunks() > 0, "a snapshot was sent");
    assert_eq!(old.failure(), Some(too_new().to_string()));
    assert_eq!(old.snapshot().level, STATE_LEVEL, "nothing of it was taken");
    cluster.kill(node(3));
    assert_eq!(expect_level_error(&cluster, node(3)).await, too_new());
    submit_one(&leader, term, 100).await.expect("the others go on");
}

#[tokio::test(start_paused = true)]
async fn unknown_entry_stops_the_member_and_is_never_skipped() {
    let (mut cluster, term) = TestCluster::with_voters(3, 4, FREQUENT_SNAPSHOTS).await;
    let leader = cluster.wait_for_leader_except(&[node(3)]).await;
    cluster.network.send_unknown_entries(node(3));
    submit_one(&leader, term, 1).await.expect("committed by two");
    let old = cluster.stores[&node(3)].clone();
    wait_until_stopped(&old).await;
    let failure = old.failure().expect("it has stopped");
    assert!(failure.contains("cannot read log entry"), "{failure}");
    assert!(failure.contains("fly") && failure.contains("upgrade this node's gantry"), "{failure}");
    assert!(old.snapshot().revision < leader.snapshot().revision);
    submit_one(&leader, term, 2).await.expect("two of three go on");

    cluster.kill(node(3));
    cluster.network.stop_tampering(node(3));
    assert_eq!(expect_level_error(&cluster, node(3)).await, too_new(), "no passing fault");
    cluster.levels.insert(node(3), NEWER_LEVELS);
    cluster.start(node(3)).await;
    submit_one(&leader, term, 3).await.expect("committed");
    cluster.assert_converged(leader.snapshot().revision).await;
}

#[tokio::test(start_paused = true)]
async fn entry_of_a_newer_level_is_treated_as_unknown() {
    let disk = FaultyDisk::in_memory();
    let (store, term) = bootstrap(simulated_config(&disk)).await;
    let command = Command::ChangePriority { term, job: JobId(1), priority: 1 };
    store.propose(command, TIMEOUT).await.expect("committed, and refused: there is no such job");
    store.shutdown().await.expect("ends");
    // Reset the level file, so that only the entry itself reveals the unsupported level.
    disk.replace("level", b"0").expect("written");
    let config = StoreConfig { levels: Levels { lowest: 0, newest: 0 }, ..simulated_config(&disk) };
    let error = Store::open(config).await.expect_err("it does not know the entry");
    let OpenError::Level { source: LevelError::Unreadable { what, .. }, .. } = &error else {
        panic!("{}", error_chain(&error));
    };
    assert!(what.starts_with("log entry"), "{what}");
}

#[tokio::test(start_paused = true)]
async fn level_survives_power_loss_and_an_older_binary_refuses_the_directory() {
    let disk = FaultyDisk::in_memory();
    let new = || StoreConfig { levels: NEWER_LEVELS, ..simulated_config(&disk) };
    let (store, term) = bootstrap(new()).await;
    raise_level(&store, term).await;
    store.abort();
    disk.lose_power(None).expect("the medium works");
    let error = Store::open(simulated_config(&disk)).await.expect_err("too old");
    assert_eq!(
        error_chain(&error),
        format!(
            "cannot use the log in simulated: this program supports state levels up to \
             {STATE_LEVEL}, the log is at {NEXT_LEVEL}: upgrade this node's gantry"
        )
    );
    let store = Store::open(new()).await.expect("opens");
    assert_eq!(store.snapshot().level, NEXT_LEVEL);
}

#[tokio::test(start_paused = true)]
async fn binary_that_dropped_the_level_refuses_the_log() {
    let disk = FaultyDisk::in_memory();
    let (store, _) = bootstrap(simulated_config(&disk)).await;
    store.shutdown().await.expect("ends");
    let levels = Levels { lowest: NEXT_LEVEL, newest: NEXT_LEVEL + 3 };
    let error = Store::open(StoreConfig { levels, ..simulated_config(&disk) }).await;
    let error = error.expect_err("two steps at once");
    let source = error.source().expect("a cause").to_string();
    assert!(source.contains(&format!("{NEXT_LEVEL} and higher")), "{source}");
}

#[tokio::test(start_paused = true)]
async fn survey_reports_the_levels_of_running_members_only() {
    let (mut cluster, _, leader) = start_mixed_cluster(5).await;
    let expected = [(1, Some(NEWER_LEVELS)), (2, Some(NEWER_LEVELS)), (3, Some(STATE_LEVELS))]
        .map(|(number, levels)| (node(number), levels));
    assert_eq!(leader.survey_levels().await, BTreeMap::from(expected));
    let off = if leader.node() == node(2) { node(1) } else { node(2) };
    cluster.kill(off);
    assert_eq!(leader.survey_levels().await[&off], None);
    // Results are not cached: a member that returns with an older binary reports its new levels.
    cluster.levels.remove(&off);
    cluster.start(off).await;
    assert_eq!(leader.survey_levels().await[&off], Some(STATE_LEVELS));
}

#[tokio::test(start_paused = true)]
async fn node_that_does_not_support_the_level_cannot_join() {
    let (mut cluster, term) =
        TestCluster::with_levels(3, 6, FREQUENT_SNAPSHOTS, newer_nodes([1, 2, 3])).await;
    let leader = cluster.wait_for_leader_except(&[node(3)]).await;
    let rest = BTreeSet::from([node(1), node(2)]);
    leader.change_voters(rest, TIMEOUT).await.expect("the third votes no more");
    leader.remove_learner(node(3), TIMEOUT).await.expect("the third leaves");
    raise_level(&leader, term).await;
    cluster.levels.remove(&node(3));
    cluster.kill(node(3));
    cluster.start_on_empty_disk(node(3)).await;
    let error = leader.add_learner(node(3), TIMEOUT).await.expect_err("it is refused");
    let text = error_chain(&error);
    assert!(text.contains(&format!("supports state levels {STATE_LEVELS}")), "{text}");
    assert!(text.contains(&format!("the log is at state level {NEXT_LEVEL}")), "{text}");
    assert!(!leader.members().learners.contains(&node(3)));
    cluster.kill(node(3));
    let error = leader.add_learner(node(3), TIMEOUT).await.expect_err("nor one that is silent");
    assert!(
        error_chain(&error).contains("does not report which state levels"),
        "{}",
        error_chain(&error)
    );
    leader.propose(submit_command(term, 9), TIMEOUT).await.expect("the others go on");
}
