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
use crate::fixtures::{SOON, bootstrapped, chain, node, simulated, submit, submit_one};

const OFTEN: Compaction = Compaction { snapshot_every: 20, keep: 5 };
const NEXT: u32 = STATE_LEVEL + 1;
const NEW: Levels = Levels { lowest: STATE_LEVEL, newest: NEXT };

/// Makes `nodes` support one more level than this binary.
fn newer<const N: usize>(nodes: [u128; N]) -> BTreeMap<NodeUuid, Levels> {
    nodes.map(|number| (node(number), NEW)).into()
}

/// Starts three nodes, of which the third runs the older release.
async fn mixed(seed: u64) -> (TestCluster, MasterTerm, Store) {
    let (cluster, term) = TestCluster::with_levels(3, seed, OFTEN, newer([1, 2])).await;
    let leader = cluster.leader_but(&[node(3)]).await;
    (cluster, term, leader)
}

async fn raise(store: &Store, reign: MasterTerm) -> Committed {
    let to = store.snapshot().level + 1;
    store.propose(Command::RaiseLevel { reign, to }, SOON).await.expect("committed")
}

async fn stopped(store: &Store) {
    let mut leadership = store.leadership();
    let stops = leadership.wait_for(|role| *role == Leadership::Stopped);
    tokio::time::timeout(SOON, stops).await.expect("in time").expect("told");
}

fn too_new() -> LevelError {
    LevelError::TooNew { found: NEXT, known: STATE_LEVEL }
}

/// Checks that the node's store refuses to open, and returns the level error.
async fn refused_at_open(cluster: &TestCluster, id: NodeUuid) -> LevelError {
    let error = cluster.open(id).await.expect_err("it does not know this level");
    let OpenError::Level { source, .. } = &error else { panic!("{}", chain(&error)) };
    source.clone()
}

#[tokio::test(start_paused = true)]
async fn outdated_member_stops_when_the_level_rises_and_the_others_continue() {
    let (mut cluster, term, leader) = mixed(1).await;
    submit_one(&leader, term, 1).await.expect("the old one is a member like any");
    assert_eq!(raise(&leader, term).await.applied, Applied::Done);
    let old = cluster.stores[&node(3)].clone();
    stopped(&old).await;
    assert_eq!(old.failure(), Some(too_new().to_string()));
    assert_eq!(old.snapshot().level, STATE_LEVEL, "nothing of the new level is shown");
    let error = old.read_index(SOON).await.expect_err("it serves nothing");
    assert!(matches!(error, StoreError::Level(_)), "{}", chain(&error));
    let error = submit_one(&old, term, 2).await.expect_err("nor does it propose");
    assert_eq!(error, ProposeError::Level(too_new()));
    submit_one(&leader, term, 3).await.expect("two of three go on");

    cluster.kill(node(3));
    assert_eq!(refused_at_open(&cluster, node(3)).await, too_new());
    cluster.levels = newer([1, 2, 3]);
    cluster.start(node(3)).await;
    submit_one(&leader, term, 4).await.expect("committed");
    cluster.agree_at(leader.snapshot().revision).await;
}

#[tokio::test(start_paused = true)]
async fn outdated_member_that_was_down_stops_when_it_returns() {
    let (mut cluster, term, leader) = mixed(2).await;
    cluster.kill(node(3));
    raise(&leader, term).await;
    cluster.start(node(3)).await;
    stopped(&cluster.stores[&node(3)]).await;
    assert_eq!(cluster.stores[&node(3)].failure(), Some(too_new().to_string()));
    cluster.kill(node(3));
    assert_eq!(refused_at_open(&cluster, node(3)).await, too_new());
}

#[tokio::test(start_paused = true)]
async fn snapshot_of_a_newer_level_is_rejected() {
    let (mut cluster, term, leader) = mixed(3).await;
    cluster.kill(node(3));
    raise(&leader, term).await;
    for request in 0..60 {
        submit_one(&leader, term, request).await.expect("committed");
    }
    // The entries that the node lacks have been purged from the log.
    cluster.start(node(3)).await;
    let old = cluster.stores[&node(3)].clone();
    stopped(&old).await;
    assert!(cluster.network.n_chunks() > 0, "a snapshot was sent");
    assert_eq!(old.failure(), Some(too_new().to_string()));
    assert_eq!(old.snapshot().level, STATE_LEVEL, "nothing of it was taken");
    cluster.kill(node(3));
    assert_eq!(refused_at_open(&cluster, node(3)).await, too_new());
    submit_one(&leader, term, 100).await.expect("the others go on");
}

#[tokio::test(start_paused = true)]
async fn unknown_entry_stops_the_member_and_is_never_skipped() {
    let (mut cluster, term) = TestCluster::of(3, 4, OFTEN).await;
    let leader = cluster.leader_but(&[node(3)]).await;
    cluster.network.speak_future(node(3));
    submit_one(&leader, term, 1).await.expect("committed by two");
    let old = cluster.stores[&node(3)].clone();
    stopped(&old).await;
    let failure = old.failure().expect("it has stopped");
    assert!(failure.contains("cannot read log entry"), "{failure}");
    assert!(failure.contains("fly") && failure.contains("upgrade this node's gantry"), "{failure}");
    assert!(old.snapshot().revision < leader.snapshot().revision);
    submit_one(&leader, term, 2).await.expect("two of three go on");

    cluster.kill(node(3));
    cluster.network.leave_alone(node(3));
    assert_eq!(refused_at_open(&cluster, node(3)).await, too_new(), "no passing fault");
    cluster.levels.insert(node(3), NEW);
    cluster.start(node(3)).await;
    submit_one(&leader, term, 3).await.expect("committed");
    cluster.agree_at(leader.snapshot().revision).await;
}

#[tokio::test(start_paused = true)]
async fn entry_of_a_newer_level_is_treated_as_unknown() {
    let disk = FaultyDisk::in_memory();
    let (store, reign) = bootstrapped(simulated(&disk)).await;
    let command = Command::ChangePriority { reign, job: JobId(1), priority: 1 };
    store.propose(command, SOON).await.expect("committed, and refused: there is no such job");
    store.shutdown().await.expect("ends");
    // Reset the level file, so that only the entry itself reveals the unsupported level.
    disk.replace("level", b"0").expect("written");
    let config = StoreConfig { levels: Levels { lowest: 0, newest: 0 }, ..simulated(&disk) };
    let error = Store::open(config).await.expect_err("it does not know the entry");
    let OpenError::Level { source: LevelError::Unreadable { what, .. }, .. } = &error else {
        panic!("{}", chain(&error));
    };
    assert!(what.starts_with("log entry"), "{what}");
}

#[tokio::test(start_paused = true)]
async fn level_survives_power_loss_and_an_older_binary_refuses_the_directory() {
    let disk = FaultyDisk::in_memory();
    let new = || StoreConfig { levels: NEW, ..simulated(&disk) };
    let (store, term) = bootstrapped(new()).await;
    raise(&store, term).await;
    store.abort();
    disk.lose_power(None).expect("the medium works");
    let error = Store::open(simulated(&disk)).await.expect_err("too old");
    assert_eq!(
        chain(&error),
        format!(
            "cannot use the log in simulated: this program supports state levels up to \
             {STATE_LEVEL}, the log is at {NEXT}: upgrade this node's gantry"
        )
    );
    let store = Store::open(new()).await.expect("opens");
    assert_eq!(store.snapshot().level, NEXT);
}

#[tokio::test(start_paused = true)]
async fn binary_that_dropped_the_level_refuses_the_log() {
    let disk = FaultyDisk::in_memory();
    let (store, _) = bootstrapped(simulated(&disk)).await;
    store.shutdown().await.expect("ends");
    let levels = Levels { lowest: NEXT, newest: NEXT + 3 };
    let error = Store::open(StoreConfig { levels, ..simulated(&disk) }).await;
    let error = error.expect_err("two steps at once");
    let source = error.source().expect("a cause").to_string();
    assert!(source.contains(&format!("{NEXT} and higher")), "{source}");
}

#[tokio::test(start_paused = true)]
async fn survey_reports_the_levels_of_running_members_only() {
    let (mut cluster, _, leader) = mixed(5).await;
    let expected = [(1, Some(NEW)), (2, Some(NEW)), (3, Some(STATE_LEVELS))]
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
    let (mut cluster, term) = TestCluster::with_levels(3, 6, OFTEN, newer([1, 2, 3])).await;
    let leader = cluster.leader_but(&[node(3)]).await;
    let rest = BTreeSet::from([node(1), node(2)]);
    leader.change_voters(rest, SOON).await.expect("the third votes no more");
    leader.remove_learner(node(3), SOON).await.expect("the third leaves");
    raise(&leader, term).await;
    cluster.levels.remove(&node(3));
    cluster.kill(node(3));
    cluster.start_anew(node(3)).await;
    let error = leader.add_learner(node(3), SOON).await.expect_err("it is refused");
    let text = chain(&error);
    assert!(text.contains(&format!("supports state levels {STATE_LEVELS}")), "{text}");
    assert!(text.contains(&format!("the log is at state level {NEXT}")), "{text}");
    assert!(!leader.members().learners.contains(&node(3)));
    cluster.kill(node(3));
    let error = leader.add_learner(node(3), SOON).await.expect_err("nor one that is silent");
    assert!(chain(&error).contains("does not report which state levels"), "{}", chain(&error));
    leader.propose(submit(term, 9), SOON).await.expect("the others go on");
}
