//! Tests for the durability, replication and fetching of archived jobs.

use gantry_engine::state::{Applied, Command};
use gantry_model::ids::{JobId, MasterTerm};
use gantry_model::opcodes::JobStatus;
use gantry_store::disk::FaultyDisk;
use gantry_store::{ArchiveLookup, Compaction, SavedState, Store, StoreConfig};

use crate::cluster::TestCluster;
use crate::fixtures::{TIMEOUT, bootstrap, error_chain, node, simulated_config, submit_one};

const FREQUENT_SNAPSHOTS: Compaction = Compaction { snapshot_interval: 40, keep: 5 };

/// Submits, cancels and archives a job. Returns `None` if a proposal fails.
async fn archive_one(store: &Store, term: MasterTerm, request: u128) -> Option<JobId> {
    let job = submit_one(store, term, request).await.ok()?;
    store.propose(Command::Cancel { term, job, kill: false }, TIMEOUT).await.ok()?;
    let command = Command::Archive { term, jobs: vec![job] };
    let archived = store.propose(command, TIMEOUT).await.ok()?;
    assert_eq!(archived.applied, Applied::Jobs(vec![job]));
    Some(job)
}

async fn is_archived(store: &Store, job: JobId) -> bool {
    match store.find_archived_job(job).await.expect("reads") {
        ArchiveLookup::Found(record) => {
            assert_eq!((record.id, record.status()), (job, JobStatus::Canceled));
            true
        }
        ArchiveLookup::BeingFetched | ArchiveLookup::Unknown => false,
    }
}

fn frequent_snapshot_config(disk: &FaultyDisk) -> StoreConfig {
    StoreConfig { compaction: FREQUENT_SNAPSHOTS, ..simulated_config(disk) }
}

async fn crash(store: Store, disk: &FaultyDisk) {
    disk.lose_power(None).expect("the medium works");
    store.abort();
    drop(store);
    tokio::task::yield_now().await;
}

#[tokio::test(start_paused = true)]
async fn a_log_made_from_a_saved_state_does_not_wait_for_the_old_history() {
    let old_disk = FaultyDisk::in_memory();
    let (store, term) = bootstrap(simulated_config(&old_disk)).await;
    let job = archive_one(&store, term, 0).await.expect("archived");
    crash(store, &old_disk).await;
    let saved = SavedState::read(&simulated_config(&old_disk)).expect("its log can be read");
    let new = simulated_config(&FaultyDisk::in_memory());
    saved.create_log(&new, None).expect("a new log");
    let store = Store::open(new).await.expect("opens");
    assert_eq!(store.find_archived_job(job).await.expect("reads"), ArchiveLookup::Unknown);
}

// covers: S226 Q36
#[tokio::test(start_paused = true)]
async fn an_archived_job_leaves_the_state_and_survives_a_crash() {
    let disk = FaultyDisk::in_memory();
    let (store, term) = bootstrap(frequent_snapshot_config(&disk)).await;
    let mut jobs = Vec::new();
    for request in 0..60 {
        jobs.push(archive_one(&store, term, request).await.expect("archived"));
    }
    let head = store.snapshot().history.clone();
    assert_eq!(head.count, 60);
    assert!(store.snapshot().jobs.is_empty());
    crash(store, &disk).await;
    let store = Store::open(frequent_snapshot_config(&disk)).await.expect("opens again");
    assert_eq!(store.snapshot().history, head);
    for job in jobs {
        assert!(is_archived(&store, job).await, "job {job}");
    }
    let newest = store.read_archived_jobs(3).await.expect("reads").jobs;
    assert_eq!(newest.iter().map(|job| job.id.0).collect::<Vec<_>>(), [60, 59, 58]);
    assert_eq!(store.find_archived_job(JobId(61)).await.expect("reads"), ArchiveLookup::Unknown);
}

#[tokio::test(start_paused = true)]
async fn a_crash_at_any_append_of_a_running_store_loses_nothing_acknowledged() {
    for (n_before, torn_by) in (0..8).flat_map(|n| [(n, None), (n, Some(n)), (n, Some(n + 100))]) {
        let disk = FaultyDisk::in_memory();
        let (store, term) = bootstrap(frequent_snapshot_config(&disk)).await;
        disk.crash_at_append(n_before, torn_by);
        let mut jobs = Vec::new();
        for request in 0..150 {
            let Some(job) = archive_one(&store, term, request).await else { break };
            jobs.push(job);
        }
        crash(store, &disk).await;
        let store = Store::open(frequent_snapshot_config(&disk)).await.expect("opens again");
        for job in &jobs {
            assert!(is_archived(&store, *job).await, "append {n_before} {torn_by:?}: job {job}");
        }
        // Duplicate records would make the total differ from the count in the state.
        let archived = store.read_archived_jobs(1_000).await.expect("reads").jobs;
        assert_eq!(archived.len() as u64, store.snapshot().history.count);
        assert!(archived.windows(2).all(|pair| pair[0].id > pair[1].id), "twice, or out of order");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_got_a_snapshot_fetches_the_history_from_the_others() {
    let (mut cluster, term) = TestCluster::with_voters(3, 4, FREQUENT_SNAPSHOTS).await;
    let leader = cluster.wait_for_leader_except(&[]).await;
    let away = node(3);
    let mut jobs = vec![archive_one(&leader, term, 1).await.expect("archived")];
    cluster.kill(away);
    for request in 2..400 {
        jobs.push(archive_one(&leader, term, request).await.expect("archived"));
    }
    cluster.start(away).await;
    let at = leader.snapshot().revision;
    cluster.assert_converged(at).await;
    assert!(cluster.network.n_chunks() > 0, "it came by entries");
    let store = cluster.stores[&away].clone();
    let fetched = async {
        while !is_archived(&store, jobs[1]).await {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, fetched).await.expect("fetched in time");
    for job in &jobs {
        assert!(is_archived(&store, *job).await, "job {job}");
    }
    // The history is now stored locally: the node answers after a restart without its peers.
    drop(store);
    cluster.kill(away);
    cluster.network.isolate(away, &cluster.ids());
    cluster.start(away).await;
    for job in &jobs {
        assert!(is_archived(&cluster.stores[&away], *job).await, "job {job} after a restart");
    }
}

#[tokio::test(start_paused = true)]
async fn damaged_segment_is_detected_on_read_and_fetched_again() {
    let (mut cluster, term) = TestCluster::with_voters(2, 6, FREQUENT_SNAPSHOTS).await;
    let leader = cluster.wait_for_leader_except(&[]).await;
    let mut jobs = Vec::new();
    for request in 0..300 {
        jobs.push(archive_one(&leader, term, request).await.expect("archived"));
    }
    cluster.assert_converged(leader.snapshot().revision).await;
    let this = leader.node();
    let disk = cluster.disks[&this].clone();
    let mut files = disk.files().expect("the medium works").into_iter();
    let oldest = files.find(|(name, _)| name.contains("history-"));
    let (name, len) = oldest.expect("a segment");
    disk.flip_bit_in_file(&name, len / 2, 3).expect("the medium works");

    // While the peer cannot be asked, the job is reported as being fetched. Other segments work.
    cluster.network.lose_history(true);
    let first = leader.find_archived_job(jobs[0]).await.expect("not hopeless yet");
    assert_eq!(first, ArchiveLookup::BeingFetched);
    assert!(is_archived(&leader, jobs[299]).await, "the next segment is whole");
    let failure = async {
        loop {
            match leader.find_archived_job(jobs[0]).await {
                Err(error) => return error_chain(&error),
                Ok(_) => tokio::time::sleep(std::time::Duration::from_millis(50)).await,
            }
        }
    };
    let failure =
        tokio::time::timeout(TIMEOUT * 2, failure).await.expect("named when nobody has it");
    assert!(failure.contains("history segment 0 is corrupt: record "), "{failure}");

    cluster.network.lose_history(false);
    let fetched = async {
        while leader.find_archived_job(jobs[0]).await.is_err() {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(TIMEOUT * 2, fetched).await.expect("fetched in time");
    // The segment is stored locally again: the node answers after a restart without its peer.
    drop(leader);
    cluster.kill(this);
    cluster.network.isolate(this, &cluster.ids());
    cluster.start(this).await;
    // The node applies the latest entries only after it hears from its peer, so skip those.
    for job in &jobs[..200] {
        assert!(is_archived(&cluster.stores[&this], *job).await, "job {job} after a restart");
    }
}

#[tokio::test(start_paused = true)]
async fn missing_history_is_reported_as_being_fetched() {
    let (mut cluster, term) = TestCluster::with_voters(2, 5, FREQUENT_SNAPSHOTS).await;
    let leader = cluster.wait_for_leader_except(&[]).await;
    for request in 0..60 {
        archive_one(&leader, term, request).await.expect("archived");
    }
    let new = node(9);
    cluster.start_on_empty_disk(new).await;
    cluster.network.lose_history(true);
    leader.add_learner(new, TIMEOUT).await.expect("gets a snapshot");
    let store = cluster.stores[&new].clone();
    assert_eq!(
        store.find_archived_job(JobId(1)).await.expect("reads"),
        ArchiveLookup::BeingFetched
    );
    assert!(store.read_archived_jobs(100).await.expect("reads").being_fetched);
    cluster.network.lose_history(false);
    let fetched = async {
        while !is_archived(&store, JobId(1)).await {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(TIMEOUT * 2, fetched).await.expect("fetched in time");
}
