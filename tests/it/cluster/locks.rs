//! Tests of jobs with conflicting and with independent locks.

use std::time::Duration;

use gantry_model::ids::JobId;
use gantry_model::jobs::JobRecord;
use gantry_model::jobs::locks::{LockMode, LockName, LockRow};
use gantry_model::messages::{QueryLocks, locks_path};
use gantry_model::opcodes::{JobStatus, NodeSetParams};
use gantry_model::units::Timestamp;
use gantry_runtime::simulate;
use gantry_storage::conformance::bootable_image;
use gantry_tests::{MachineNumber, SimClient, SimCluster, ops};

/// Three nodes, with a stopped instance on the second and on the third. Guest operations are slow.
async fn set_up() -> SimCluster {
    let cluster = SimCluster::new(1, 3).await;
    for (name, node) in [("web1", 2), ("web2", 3)] {
        cluster.client().run_ok(ops::create(name, MachineNumber(node))).await;
        cluster.client().run_ok(ops::shutdown(name)).await;
    }
    cluster.guests().injector().set_latency(Duration::from_secs(5));
    cluster
}

/// When a job acquired its locks, and when it ended.
fn span(record: &JobRecord) -> (Timestamp, Timestamp) {
    (record.ops[0].exec.expect("it ran"), record.end.expect("it ended"))
}

async fn query_spans(client: &SimClient, jobs: &[JobId]) -> Vec<(Timestamp, Timestamp)> {
    for job in jobs {
        client.wait(*job).await.expect_success();
    }
    let records = client.query_jobs(jobs.to_vec()).await.expect("an answer");
    records.iter().map(span).collect()
}

// covers: L10
#[test]
fn jobs_on_one_instance_run_one_after_the_other() {
    simulate(async {
        let cluster = set_up().await;
        let client = cluster.client();
        let first = client.submit_one(ops::startup("web1")).await;
        let second = client.submit_one(ops::shutdown("web1")).await;
        let spans = query_spans(&client, &[first, second]).await;
        assert!(spans[0].1 <= spans[1].0, "{spans:?}");
        cluster.assert_invariants().await;
    });
}

#[test]
fn jobs_on_different_instances_run_at_the_same_time() {
    simulate(async {
        let cluster = set_up().await;
        let client = cluster.client();
        let jobs = client
            .submit_ops([ops::startup("web1"), ops::startup("web2")])
            .await
            .expect("accepted");
        let spans = query_spans(&client, &jobs).await;
        assert!(spans[0].0 < spans[1].1 && spans[1].0 < spans[0].1, "{spans:?}");
        cluster.assert_invariants().await;
    });
}

/// The master cannot tell whether the node is still working or will never answer.
#[test]
fn a_node_that_keeps_a_job_waiting_is_marked_offline_by_force() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let node = MachineNumber(2);
        let client = cluster.client();
        let job = client.submit_one(ops::delay_on(node, 3_600_000)).await;
        cluster.wait_for_state("the job runs", |state| state.locks.contains_key(&job)).await;
        let offline = |force| {
            let op = NodeSetParams { offline: Some(true), force, ..ops::modify_node(node) };
            client.run_ok(op)
        };
        let minute = Duration::from_secs(60);
        let unforced = tokio::time::timeout(minute, offline(false)).await;
        assert!(unforced.is_err(), "a running job is not aborted without force");
        tokio::time::timeout(minute, offline(true)).await.expect("within a minute");
        assert!(cluster.state().nodes[&cluster.node(node)].offline);
        assert_eq!(client.wait(job).await.status, JobStatus::Error);
    });
}

#[test]
fn the_lock_table_shows_who_holds_and_who_waits() {
    simulate(async {
        let cluster = set_up().await;
        let client = cluster.client();
        let holder = client.submit_one(ops::startup("web1")).await;
        let waiter = client.submit_one(ops::shutdown("web1")).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        let rows = client.query_locks().await.expect("the lock actor answers");
        let name = LockName::instance(&ops::instance_name("web1"));
        let row = rows.iter().find(|row| row.name == name).expect("in the table");
        let expected = LockRow {
            name,
            mode: Some(LockMode::Exclusive),
            owners: vec![holder],
            pending: vec![(LockMode::Exclusive, vec![waiter])],
        };
        assert_eq!(*row, expected);
        cluster.assert_invariants().await;
        let rows = client.query_locks().await.expect("the lock actor answers");
        let busy: Vec<_> = rows.iter().filter(|row| !row.owners.is_empty()).collect();
        assert!(busy.is_empty(), "{busy:?}");
    });
}

/// Submits a slow instance creation, and waits until it is copying the image.
async fn start_slow_create(cluster: &SimCluster, image: &std::path::Path) -> JobId {
    cluster.disks().injector().set_latency(Duration::from_secs(60));
    let op = ops::create_from_image("web3", MachineNumber(2), image);
    let job = cluster.client().submit_one(op).await;
    let is_copy = |name: &str| name.starts_with("copy");
    cluster
        .wait_for_state("the image is being copied", |state| {
            let job = state.jobs.get(&job).expect("submitted");
            job.ops[0].steps.last().is_some_and(|record| is_copy(&record.step.name))
        })
        .await;
    job
}

// covers: L41 L42 L76
#[test]
fn a_job_that_needs_the_node_begins_while_an_instance_is_created_there() {
    simulate(async {
        let image = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(image.path(), bootable_image(1, 512)).expect("written");
        for restart in [false, true] {
            let mut cluster = set_up().await;
            let client = cluster.client();
            let creation = start_slow_create(&cluster, image.path()).await;
            if restart {
                cluster.restart(MachineNumber(1)).await;
            }
            // This job needs the node lock, but not the node's resource lock.
            let on_node = client.submit_one(ops::delay_on(MachineNumber(2), 1)).await;
            client.wait(on_node).await.expect_success();
            let state = cluster.state();
            let creation_status = state.jobs.get(&creation).expect("submitted").status();
            assert_eq!(creation_status, gantry_model::opcodes::JobStatus::Running);
            client.wait(creation).await.expect_success();
            cluster.assert_invariants().await;
        }
    });
}

#[test]
fn a_restarted_leader_keeps_a_lock_until_its_job_has_ended() {
    simulate(async {
        let mut cluster = set_up().await;
        let client = cluster.client();
        let holder = client.submit_one(ops::startup("web1")).await;
        cluster
            .wait_for_state("the lock is in the log", |state| state.locks.contains_key(&holder))
            .await;
        let waiter = client.submit_one(ops::shutdown("web1")).await;
        cluster.restart(MachineNumber(1)).await;
        let spans = query_spans(&client, &[holder, waiter]).await;
        assert!(spans[0].1 <= spans[1].0, "{spans:?}");
        cluster.assert_invariants().await;
    });
}

/// If the mailbox of the lock actor is full, the message that releases the locks is lost.
#[test]
fn the_locks_of_an_ended_job_are_freed_even_if_the_release_is_lost() {
    simulate(async {
        let cluster = set_up().await;
        let client = cluster.client();
        let first = client.submit_one(ops::startup("web1")).await;
        cluster
            .wait_for_state("the first job has its locks", |state| state.locks.contains_key(&first))
            .await;
        let second = client.submit_one(ops::shutdown("web1")).await;
        while !client.query_locks().await.expect("rows").iter().any(|row| !row.pending.is_empty()) {
        }
        let locks = cluster.system(MachineNumber(1)).actor_ref::<QueryLocks>(locks_path());
        let mut revision = cluster.store().revision_watch();
        // Fill the lock actor's mailbox after every commit. This task wakes before the job learns
        // that its end is committed, so the mailbox is full when the job sends its release.
        while cluster.state().unfinished.contains(&first) {
            revision.changed().await.expect("the store is running");
            while locks.tell(QueryLocks {}).is_ok() {}
        }
        let ended = tokio::time::timeout(Duration::from_secs(60), client.wait(second)).await;
        ended.expect("its locks are free").expect_success();
        cluster.assert_invariants().await;
    });
}
