//! Tests for a single voter on a real directory.

use std::time::Duration;

use gantry_engine::state::{Applied, Command};
use gantry_model::ids::{JobId, MasterTerm, Revision};
use gantry_store::{
    Compaction, Leadership, OpenError, ProposeError, RaftThread, Store, StoreConfig, StoreError,
};

use crate::fixtures::{
    TIMEOUT, bootstrap, error_chain, init_command, node, real_disk_config, submit_command,
    submit_one,
};

#[tokio::test]
async fn an_empty_store_is_not_initialised_and_accepts_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = Store::open(real_disk_config(dir.path())).await.expect("opens");
    assert!(!store.is_initialised());
    let error =
        store.propose(submit_command(MasterTerm(1), 1), TIMEOUT).await.expect_err("refused");
    assert_eq!(error, ProposeError::NotLeader { leader: None });
    assert!(error.had_no_effect());
}

#[tokio::test]
async fn a_store_opens_after_an_earlier_opening_was_cancelled() {
    let dir = tempfile::tempdir().expect("a directory");
    drop(futures_util::FutureExt::now_or_never(Store::open(real_disk_config(dir.path()))));
    Store::open(real_disk_config(dir.path())).await.expect("opens");
}

#[tokio::test]
async fn proposal_is_readable_at_its_revision() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, term) = bootstrap(real_disk_config(dir.path())).await;
    assert_eq!(*store.leadership().borrow(), Leadership::Leader);
    let committed = store.propose(submit_command(term, 7), TIMEOUT).await.expect("committed");
    let snapshot = store.snapshot();
    assert_eq!(snapshot.revision, committed.revision);
    assert_eq!(committed.applied, Applied::Jobs(vec![JobId(1)]));
    assert!(snapshot.jobs.contains_key(&JobId(1)));
    assert_eq!(*store.revision_watch().borrow(), committed.revision);
}

#[tokio::test]
async fn a_second_bootstrap_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, _) = bootstrap(real_disk_config(dir.path())).await;
    let error = store.bootstrap(init_command(node(1))).await.expect_err("refused");
    assert!(matches!(error, StoreError::AlreadyInitialised), "{error:?}");
}

#[tokio::test]
async fn store_dropped_without_shutdown_keeps_acknowledged_entries() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, term) = bootstrap(real_disk_config(dir.path())).await;
    for request in 0..50 {
        submit_one(&store, term, request).await.expect("committed");
    }
    let before = store.snapshot();
    drop(store);

    let store = Store::open(real_disk_config(dir.path())).await.expect("opens again");
    let after = store.snapshot();
    assert_eq!(*after, *before);
    assert_eq!(*store.leadership().borrow(), Leadership::Leader);
}

#[tokio::test]
async fn a_store_that_was_shut_down_can_be_opened_while_the_old_handle_lives() {
    let dir = tempfile::tempdir().expect("a directory");
    let (old, term) = bootstrap(real_disk_config(dir.path())).await;
    submit_one(&old, term, 1).await.expect("committed");
    old.shutdown().await.expect("ends");
    assert_eq!(*old.leadership().borrow(), Leadership::Stopped);
    let error = old.propose(submit_command(term, 2), TIMEOUT).await.expect_err("stopped");
    assert_eq!(error, ProposeError::Stopped);

    let new = Store::open(real_disk_config(dir.path())).await.expect("opens again");
    assert_eq!(new.snapshot().last_job, JobId(1));
}

#[tokio::test]
async fn opening_a_store_that_is_in_use_fails() {
    let dir = tempfile::tempdir().expect("a directory");
    let _open = Store::open(real_disk_config(dir.path())).await.expect("opens");
    let error = Store::open(real_disk_config(dir.path())).await.expect_err("in use");
    assert!(
        error_chain(&error).ends_with("the log is in use by another process"),
        "{}",
        error_chain(&error)
    );
}

#[tokio::test]
async fn sole_voter_refuses_an_older_copy_of_its_log() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = real_disk_config(dir.path());
    let (store, _) = bootstrap(config.clone()).await;
    let last = store.snapshot().revision;
    store.shutdown().await.expect("ends");
    let known = StoreConfig { known_revision: last, ..config.clone() };
    Store::open(known).await.expect("it has all").shutdown().await.expect("ends");
    let later = StoreConfig { known_revision: Revision(last.0 + 100), ..config };
    let error = Store::open(later).await.expect_err("refused");
    assert!(
        matches!(error, OpenError::StaleLog { known, .. } if known.0 == last.0 + 100),
        "{error}"
    );
}

#[tokio::test]
async fn a_store_of_another_node_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    drop(Store::open(real_disk_config(dir.path())).await.expect("opens"));
    let mut config = real_disk_config(dir.path());
    config.node = node(2);
    let error = Store::open(config).await.expect_err("refused");
    assert!(matches!(error, OpenError::Disk { .. }));
    assert!(error_chain(&error).contains("belongs to node"), "{}", error_chain(&error));
}

// covers: Q24
#[tokio::test]
async fn a_repeated_submission_gets_the_same_ids_after_a_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, term) = bootstrap(real_disk_config(dir.path())).await;
    let first = submit_one(&store, term, 42).await.expect("committed");
    submit_one(&store, term, 43).await.expect("committed");
    drop(store);

    let store = Store::open(real_disk_config(dir.path())).await.expect("opens again");
    let term = store.take_over(TIMEOUT).await.expect("takes over");
    assert_eq!(submit_one(&store, term, 42).await, Ok(first));
    assert_eq!(store.snapshot().last_job, JobId(2));
}

#[tokio::test]
async fn command_from_an_old_master_term_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, old) = bootstrap(real_disk_config(dir.path())).await;
    let new = store.take_over(TIMEOUT).await.expect("takes over again");
    assert!(new > old);
    let committed = store.propose(submit_command(old, 1), TIMEOUT).await.expect("committed");
    assert!(matches!(committed.applied, Applied::Refused(_)), "{:?}", committed.applied);
}

#[tokio::test]
async fn a_thousand_proposals_at_once_are_all_committed_and_applied_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, term) = bootstrap(real_disk_config(dir.path())).await;
    let proposals: Vec<_> = (0..1000)
        .map(|request| {
            let store = store.clone();
            gantry_tasks::spawn_once(async move { submit_one(&store, term, request).await })
        })
        .collect();
    let mut ids = Vec::new();
    for proposal in proposals {
        ids.push(proposal.await.expect("ends").expect("committed"));
    }
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), 1000);
    assert_eq!(store.snapshot().last_job, JobId(1000));
}

#[tokio::test]
async fn restart_restores_the_state_from_snapshot_and_log() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut config = real_disk_config(dir.path());
    config.compaction = Compaction { snapshot_interval: 20, keep: 5 };
    let (store, term) = bootstrap(config.clone()).await;
    for request in 0..95 {
        submit_one(&store, term, request).await.expect("committed");
    }
    let before = store.snapshot();
    store.shutdown().await.expect("ends");
    assert!(dir.path().join("state.snapshot").exists());

    let store = Store::open(config).await.expect("opens again");
    assert_eq!(*store.snapshot(), *before);
}

#[tokio::test]
async fn a_purged_log_without_its_snapshot_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut config = real_disk_config(dir.path());
    config.compaction = Compaction { snapshot_interval: 20, keep: 5 };
    let (store, term) = bootstrap(config.clone()).await;
    for request in 0..95 {
        submit_one(&store, term, request).await.expect("committed");
    }
    store.shutdown().await.expect("ends");
    std::fs::remove_file(dir.path().join("state.snapshot")).expect("there is one");
    let error = Store::open(config).await.expect_err("refused");
    assert!(
        error_chain(&error).contains("the snapshot is corrupt: it is missing"),
        "{}",
        error_chain(&error)
    );
}

#[tokio::test]
async fn corrupt_snapshot_is_reported() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut config = real_disk_config(dir.path());
    config.compaction = Compaction { snapshot_interval: 20, keep: 5 };
    let (store, term) = bootstrap(config.clone()).await;
    for request in 0..40 {
        submit_one(&store, term, request).await.expect("committed");
    }
    store.shutdown().await.expect("ends");
    let path = dir.path().join("state.snapshot");
    let mut bytes = std::fs::read(&path).expect("there is one");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&path, bytes).expect("writes");
    let error = Store::open(config).await.expect_err("refused");
    assert!(error_chain(&error).contains("the snapshot is corrupt"), "{}", error_chain(&error));
}

#[tokio::test]
async fn times_in_the_log_never_go_back() {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    let dir = tempfile::tempdir().expect("a directory");
    let now = Arc::new(AtomicU64::new(5_000));
    let mut config = real_disk_config(dir.path());
    let clock_us = now.clone();
    config.clock =
        Arc::new(move || gantry_model::units::Timestamp(clock_us.load(Ordering::Relaxed)));
    let (store, term) = bootstrap(config.clone()).await;
    let first = submit_one(&store, term, 1).await.expect("committed");
    drop(store);

    now.store(3_000, Ordering::Relaxed);
    let store = Store::open(config).await.expect("opens again");
    let term = store.take_over(TIMEOUT).await.expect("takes over");
    let second = submit_one(&store, term, 2).await.expect("committed");
    let jobs = &store.snapshot().jobs;
    assert!(jobs[&second].received >= jobs[&first].received);
}

/// The restart loads a snapshot whose timestamp is older than the entries after it.
#[tokio::test]
async fn restart_does_not_move_the_log_time_backwards() {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    const HOUR_US: u64 = 3600 * 1_000_000;
    let dir = tempfile::tempdir().expect("a directory");
    let now = Arc::new(AtomicU64::new(HOUR_US));
    let mut config = real_disk_config(dir.path());
    config.compaction = Compaction { snapshot_interval: 10, keep: 2 };
    let clock_us = now.clone();
    config.clock =
        Arc::new(move || gantry_model::units::Timestamp(clock_us.load(Ordering::Relaxed)));
    let (store, term) = bootstrap(config.clone()).await;
    for request in 0..20 {
        submit_one(&store, term, request).await.expect("committed");
    }
    now.store(2 * HOUR_US, Ordering::Relaxed);
    let last = submit_one(&store, term, 25).await.expect("committed");
    store.shutdown().await.expect("ends");

    // Another machine's clock may be slightly behind.
    now.store(2 * HOUR_US - 1_000, Ordering::Relaxed);
    let store = Store::open(config).await.expect("opens again");
    let term = store.take_over(TIMEOUT).await.expect("takes over");
    let next = submit_one(&store, term, 26).await.expect("committed");
    let jobs = &store.snapshot().jobs;
    assert!(jobs[&next].received >= jobs[&last].received);
}

#[tokio::test]
async fn the_log_follows_a_clock_that_was_far_ahead_and_is_corrected() {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    const DAY_US: u64 = 24 * 3600 * 1_000_000;
    let dir = tempfile::tempdir().expect("a directory");
    let now = Arc::new(AtomicU64::new(300 * DAY_US));
    let mut config = real_disk_config(dir.path());
    let clock_us = now.clone();
    config.clock =
        Arc::new(move || gantry_model::units::Timestamp(clock_us.load(Ordering::Relaxed)));
    let (store, term) = bootstrap(config).await;
    submit_one(&store, term, 1).await.expect("committed");
    now.store(DAY_US, Ordering::Relaxed);
    let job = submit_one(&store, term, 2).await.expect("committed");
    assert_eq!(store.snapshot().jobs[&job].received.0, DAY_US);
}

#[tokio::test]
async fn an_entry_beyond_the_limit_is_refused_before_anything_happens() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, _) = bootstrap(real_disk_config(dir.path())).await;
    let mut init = init_command(node(1));
    init.cluster.ca_certificate = "x".repeat(9 * 1024 * 1024);
    let before = store.snapshot().revision;
    let error = store.propose(Command::Init(Box::new(init)), TIMEOUT).await.expect_err("refused");
    assert!(matches!(error, ProposeError::TooLarge { .. }), "{error:?}");
    assert_eq!(store.snapshot().revision, before);
}

#[tokio::test]
async fn wait_for_reports_the_reached_revision_on_timeout() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, _) = bootstrap(real_disk_config(dir.path())).await;
    let reached = store.snapshot().revision;
    let wanted = Revision(reached.0 + 100);
    let error = store.wait_for(wanted, Duration::from_millis(20)).await.expect_err("does not come");
    assert!(
        matches!(error, StoreError::Behind { wanted: w, reached: r } if w == wanted && r == reached)
    );
}

/// Uses tokio's paused clock, which advances only when all tasks are idle.
#[tokio::test(start_paused = true)]
async fn idle_sole_leader_rarely_wakes_up() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = StoreConfig { raft_thread: RaftThread::Caller, ..real_disk_config(dir.path()) };
    let (store, term) = bootstrap(config).await;
    submit_one(&store, term, 1).await.expect("committed");
    let runtime = tokio::runtime::Handle::current().metrics();
    let before = runtime.worker_park_count(0);
    tokio::time::sleep(Duration::from_secs(60)).await;
    let n_wakes = runtime.worker_park_count(0) - before;
    assert!(n_wakes < 60, "it woke {n_wakes} times in a minute");
    submit_one(&store, term, 2).await.expect("it still leads");
}
