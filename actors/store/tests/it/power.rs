//! Tests with full disks, failing disks and power loss, in virtual time.

use std::time::Duration;

use gantry_model::ids::JobId;
use gantry_store::disk::{Disk, FaultyDisk, Medium};
use gantry_store::{Compaction, Leadership, ProposeError, Store, StoreConfig};

use crate::fixtures::{
    TIMEOUT, bootstrap, error_chain, real_disk_config, simulated_config, submit_command, submit_one,
};

/// Simulates a machine crash: the disk loses power before the process stops.
async fn crash(store: Store, disk: &FaultyDisk, torn_by: Option<u64>) {
    disk.lose_power(torn_by).expect("the medium works");
    store.abort();
    drop(store);
    tokio::task::yield_now().await;
}

#[tokio::test(start_paused = true)]
async fn power_loss_keeps_acknowledged_entries() {
    let disk = FaultyDisk::in_memory();
    let (store, term) = bootstrap(simulated_config(&disk)).await;
    for request in 0..30 {
        submit_one(&store, term, request).await.expect("committed");
    }
    let before = store.snapshot();
    crash(store, &disk, None).await;
    let store = Store::open(simulated_config(&disk)).await.expect("opens again");
    assert_eq!(*store.snapshot(), *before);
}

#[tokio::test(start_paused = true)]
async fn torn_writes_keep_acknowledged_entries() {
    for seed in 0..40 {
        let disk = FaultyDisk::in_memory();
        let mut config = simulated_config(&disk);
        config.compaction = Compaction { snapshot_interval: 12, keep: 3 };
        let (store, term) = bootstrap(config.clone()).await;
        disk.set_sync_delay(Duration::from_millis(5));
        for request in 0..u128::from(seed) {
            submit_one(&store, term, request).await.expect("committed");
        }
        let before = store.snapshot();
        // Leave a proposal in flight, in pages that are written but not flushed.
        disk.fail_syncs(true);
        let in_flight = store.propose(submit_command(term, 1_000), Duration::from_millis(50)).await;
        assert!(!in_flight.expect_err("cannot be durable").had_no_effect());
        disk.fail_syncs(false);
        crash(store, &disk, Some(seed)).await;

        let store =
            Store::open(config).await.unwrap_or_else(|e| panic!("{seed}: {}", error_chain(&e)));
        let after = store.snapshot();
        for (id, job) in &before.jobs {
            assert_eq!(after.jobs.get(id), Some(job), "seed {seed}");
        }
        let term = store.take_over(TIMEOUT).await.expect("takes over");
        submit_one(&store, term, 2_000).await.expect("committed");
    }
}

#[tokio::test(start_paused = true)]
async fn second_power_loss_during_repair_keeps_acknowledged_entries() {
    for seed in 0..20 {
        let disk = FaultyDisk::in_memory();
        let (store, term) = bootstrap(simulated_config(&disk)).await;
        for request in 0..10 {
            submit_one(&store, term, request).await.expect("committed");
        }
        let before = store.snapshot();
        disk.fail_syncs(true);
        let in_flight = store.propose(submit_command(term, 99), TIMEOUT).await;
        in_flight.expect_err("cannot be durable");
        crash(store, &disk, Some(seed)).await;

        // The repair can write but not flush.
        Store::open(simulated_config(&disk)).await.expect_err("the disk still fails");
        disk.lose_power(Some(seed + 1)).expect("the medium works");
        disk.fail_syncs(false);
        let store = Store::open(simulated_config(&disk))
            .await
            .unwrap_or_else(|e| panic!("{seed}: {}", error_chain(&e)));
        for (id, job) in &before.jobs {
            assert_eq!(store.snapshot().jobs.get(id), Some(job), "seed {seed}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn full_disk_stops_the_store_until_it_restarts_with_free_space() {
    let disk = FaultyDisk::in_memory();
    let (store, term) = bootstrap(simulated_config(&disk)).await;
    disk.fill_up(Some(200_000));
    let mut acknowledged = 0;
    let error = loop {
        match submit_one(&store, term, acknowledged).await {
            Ok(_) => acknowledged += 1,
            Err(error) => break error,
        }
        assert!(acknowledged < 10_000, "the disk never filled up");
    };
    assert!(acknowledged > 0);
    let ProposeError::Storage { reason } = &error else { panic!("{error:?}") };
    assert!(reason.contains("no storage space"), "{reason}");
    // Later proposals fail immediately with the same error.
    let again = store.propose(submit_command(term, 5_000), TIMEOUT).await.expect_err("stopped");
    assert!(matches!(again, ProposeError::Storage { .. }), "{again:?}");
    let mut leadership = store.leadership();
    leadership.wait_for(|role| *role == Leadership::Stopped).await.expect("told");
    assert_eq!(store.failure().as_ref(), Some(reason));
    // What was acknowledged can still be read.
    assert_eq!(u128::from(store.snapshot().last_job.0), acknowledged);
    drop(store);
    tokio::task::yield_now().await;

    disk.fill_up(None);
    let store = Store::open(simulated_config(&disk)).await.expect("opens again");
    assert!(u128::from(store.snapshot().last_job.0) >= acknowledged);
    let term = store.take_over(TIMEOUT).await.expect("takes over");
    submit_one(&store, term, 9_000).await.expect("committed");
}

#[tokio::test(start_paused = true)]
async fn snapshot_is_postponed_until_it_fits() {
    let disk = FaultyDisk::in_memory();
    let compaction = Compaction { snapshot_interval: 10, keep: 5 };
    let (store, term) = bootstrap(StoreConfig { compaction, ..simulated_config(&disk) }).await;
    // Leave enough free space for the log.
    disk.fill_up(Some(1_000_000));
    for request in 0..30 {
        submit_one(&store, term, request).await.expect("the log has room");
    }
    let snapshot = || disk.read("state.snapshot").expect("readable");
    assert_eq!(snapshot(), None);
    disk.fill_up(None);
    tokio::time::advance(Duration::from_secs(20)).await;
    for request in 30..60 {
        submit_one(&store, term, request).await.expect("committed");
    }
    assert!(snapshot().is_some());
}

#[tokio::test(start_paused = true)]
async fn disk_failure_fails_all_proposals_in_flight() {
    let disk = FaultyDisk::in_memory();
    let (store, term) = bootstrap(simulated_config(&disk)).await;
    disk.set_sync_delay(Duration::from_millis(20));
    let proposals: Vec<_> = (0..200)
        .map(|request| {
            let store = store.clone();
            gantry_tasks::spawn_once(async move {
                store.propose(submit_command(term, request), TIMEOUT).await
            })
        })
        .collect();
    tokio::time::sleep(Duration::from_millis(1)).await;
    disk.fail_syncs(true);
    for proposal in proposals {
        let error = proposal.await.expect("no panic").expect_err("nothing is acknowledged");
        assert!(matches!(error, ProposeError::Storage { .. }), "{error:?}");
    }
    assert_eq!(store.snapshot().last_job, JobId(0));
}

#[tokio::test(start_paused = true)]
async fn proposals_that_come_while_the_disk_flushes_share_the_next_flush() {
    let disk = FaultyDisk::in_memory();
    let (store, term) = bootstrap(simulated_config(&disk)).await;
    disk.set_sync_delay(Duration::from_millis(5));
    let before = disk.n_syncs();
    let proposals: Vec<_> = (0..1000)
        .map(|request| {
            let store = store.clone();
            gantry_tasks::spawn_once(async move { submit_one(&store, term, request).await })
        })
        .collect();
    for proposal in proposals {
        proposal.await.expect("ends").expect("committed");
    }
    // Each transaction needs two flushes. The first has one proposal, the next all queued ones.
    let n_syncs = disk.n_syncs() - before;
    assert!(n_syncs <= 20, "{n_syncs} flushes for 1,000 proposals");
}

#[tokio::test(start_paused = true)]
async fn flipped_bit_in_the_log_is_reported_on_open() {
    let disk = FaultyDisk::in_memory();
    let (store, term) = bootstrap(simulated_config(&disk)).await;
    for request in 0..5 {
        submit_one(&store, term, request).await.expect("committed");
    }
    store.shutdown().await.expect("ends");
    drop(store);
    let needle = b"OP_TEST_DELAY";
    let offsets = disk.find(needle).expect("the medium works");
    assert!(!offsets.is_empty());
    for offset in offsets {
        disk.flip_bit(offset, 3).expect("the medium works");
    }
    let error = Store::open(simulated_config(&disk)).await.expect_err("corrupt");
    assert!(error_chain(&error).contains("corrupt"), "{}", error_chain(&error));
}

#[tokio::test(start_paused = true)]
async fn file_backed_faulty_disk_keeps_flushed_data() {
    let dir = tempfile::tempdir().expect("a directory");
    let disk = FaultyDisk::new(Medium::Files(dir.path().to_owned())).expect("a directory");
    let (store, term) = bootstrap(simulated_config(&disk)).await;
    for request in 0..10 {
        submit_one(&store, term, request).await.expect("committed");
    }
    crash(store, &disk, Some(3)).await;
    drop(disk);
    let disk = FaultyDisk::new(Medium::Files(dir.path().to_owned())).expect("a directory");
    let store = Store::open(simulated_config(&disk)).await.expect("opens again");
    assert_eq!(store.snapshot().last_job, JobId(10));
}

#[tokio::test]
async fn a_failing_disk_under_real_threads_stops_the_store_and_nothing_else() {
    let disk = FaultyDisk::in_memory();
    let dir = tempfile::tempdir().expect("a directory");
    let mut config = real_disk_config(dir.path());
    config.disk = gantry_store::DiskKind::Backend(std::sync::Arc::new(disk.clone()));
    let (store, term) = bootstrap(config.clone()).await;
    submit_one(&store, term, 1).await.expect("committed");
    disk.fail_syncs(true);
    let error = store.propose(submit_command(term, 2), TIMEOUT).await.expect_err("not durable");
    assert!(matches!(error, ProposeError::Storage { .. }), "{error:?}");
    drop(store);

    disk.fail_syncs(false);
    disk.lose_power(None).expect("the medium works");
    let store = Store::open(config).await.expect("opens again");
    assert!(store.snapshot().last_job >= JobId(1));
}

#[tokio::test(start_paused = true)]
async fn single_proposal_costs_one_two_phase_commit() {
    let disk = FaultyDisk::in_memory();
    let (store, term) = bootstrap(simulated_config(&disk)).await;
    let before = disk.n_syncs();
    for request in 0..50 {
        submit_one(&store, term, request).await.expect("committed");
    }
    // A new file is small, and redb flushes once more when it grows it.
    assert_eq!(disk.n_syncs() - before, 2 * 50 + 1);
}

#[tokio::test(start_paused = true)]
async fn flushes_are_counted_with_the_time_that_the_disk_took() {
    let disk = FaultyDisk::in_memory();
    let (store, term) = bootstrap(simulated_config(&disk)).await;
    disk.set_sync_delay(Duration::from_millis(1500));
    let (before, before_took) = store.flush_stats();
    submit_one(&store, term, 1).await.expect("committed");
    let (after, after_took) = store.flush_stats();
    let flushed = u32::try_from(after - before).expect("few");
    assert!(flushed >= 1, "it was made durable");
    assert_eq!(after_took - before_took, flushed * Duration::from_millis(1500));
}
