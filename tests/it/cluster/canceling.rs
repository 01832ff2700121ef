//! Tests of canceling jobs and changing their priority.

use std::time::Duration;

use gantry_model::errors::FaultCode;
use gantry_model::ids::JobId;
use gantry_model::jobs::locks::LockName;
use gantry_model::messages::{CancelOutcome, PriorityOutcome};
use gantry_model::opcodes::{Dependency, JobStatus, NewJob, OpCommon, OpRequest};
use gantry_runtime::simulate;
use gantry_tests::{CrashPlan, MachineNumber, SimClient, SimCluster, ops};

const LEADER: MachineNumber = MachineNumber(1);
const AGENT: MachineNumber = MachineNumber(2);

/// How long the job that holds the node's lock takes. Longer than a client needs to find a leader
/// that was restarted.
const HOLD_MS: u64 = 60_000;

/// Submits a job that holds the lock of the second node, and `n_waiters` jobs that queue for it.
async fn set_up(cluster: &SimCluster, n_waiters: usize) -> (JobId, Vec<JobId>) {
    let client = cluster.client();
    let holder = client.submit_one(ops::delay_on(AGENT, HOLD_MS)).await;
    cluster
        .wait_for_state("the lock is in the log", |state| state.locks.contains_key(&holder))
        .await;
    let mut waiters = Vec::new();
    for _ in 0..n_waiters {
        let waiter = client.submit_one(ops::delay_on(AGENT, 1)).await;
        wait_until_blocked(&client, waiter).await;
        waiters.push(waiter);
    }
    (holder, waiters)
}

async fn wait_until_blocked(client: &SimClient, job: JobId) {
    for _ in 0..1_000 {
        let records = client.query_jobs(vec![job]).await.expect("an answer");
        if records[0].status() == JobStatus::Waiting {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("job {job} never waits");
}

/// The jobs that wait for the lock of the second node, in queue order.
async fn query_lock_queue(cluster: &SimCluster) -> Vec<JobId> {
    let rows = cluster.client().query_locks().await.expect("the lock actor answers");
    let name = LockName::node(cluster.node(AGENT));
    let row = rows.into_iter().find(|row| row.name == name).expect("in the table");
    row.pending.into_iter().flat_map(|(_, jobs)| jobs).collect()
}

async fn wait_for_queue(cluster: &SimCluster, expected: &[JobId]) {
    for _ in 0..1_000 {
        if query_lock_queue(cluster).await == expected {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("the queue never is {expected:?}: {:?}", query_lock_queue(cluster).await);
}

fn status(cluster: &SimCluster, job: JobId) -> JobStatus {
    cluster.state().jobs.get(&job).expect("submitted").status()
}

// covers: C89 Q34 L61
#[test]
fn a_job_that_waits_for_locks_ends_at_once_and_leaves_the_queue() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let (holder, waiters) = set_up(&cluster, 2).await;
        let start = tokio::time::Instant::now();
        let client = cluster.client();
        assert_eq!(
            client.cancel_job(waiters[0], false).await.expect("answered"),
            CancelOutcome::Stopped
        );
        assert!(start.elapsed() < Duration::from_secs(1));
        assert_eq!(status(&cluster, waiters[0]), JobStatus::Canceled);
        assert_eq!(
            query_lock_queue(&cluster).await,
            waiters[1..],
            "its request is still in the queue"
        );
        client.wait(holder).await.expect_success();
        client.wait(waiters[1]).await.expect_success();
        cluster.assert_invariants().await;
    });
}

// covers: C89 Q34 Q33
#[test]
fn a_queued_job_is_canceled_at_once_together_with_its_dependents() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let (holder, _) = set_up(&cluster, 0).await;
        let client = cluster.client();
        let after = |job: JobId| {
            let depends = vec![Dependency::on_job(job, vec![JobStatus::Success])];
            let common = OpCommon { depends, ..OpCommon::default() };
            OpRequest { op: ops::delay(1).into(), common }
        };
        let queued = client.submit_one(after(holder)).await;
        let dependent = client.submit_one(after(queued)).await;
        assert_eq!(
            client.cancel_job(queued, false).await.expect("answered"),
            CancelOutcome::Dequeued
        );
        assert_eq!(client.wait(queued).await.status, JobStatus::Canceled);
        assert_eq!(client.wait(dependent).await.status, JobStatus::Canceled);
        // Repeating the request succeeds too.
        assert_eq!(
            client.cancel_job(queued, false).await.expect("answered"),
            CancelOutcome::Stopped
        );
        assert_eq!(status(&cluster, holder), JobStatus::Running);
        cluster.assert_invariants().await;
    });
}

// covers: C89 Q34 Q35
#[test]
fn a_running_job_is_not_stopped_but_starts_no_further_opcode() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let client = cluster.client();
        let delays = [ops::delay_on(AGENT, 5_000).into(), ops::delay_on(AGENT, 5_000).into()];
        let submitted =
            client.submit(vec![NewJob { ops: delays.to_vec() }]).await.expect("answered");
        let job = *submitted[0].as_ref().expect("accepted");
        cluster.wait_for_state("the job runs", |state| state.locks.contains_key(&job)).await;
        assert_eq!(
            client.cancel_job(job, false).await.expect("answered"),
            CancelOutcome::Executing
        );
        assert_eq!(client.wait(job).await.status, JobStatus::Canceled);
        let state = cluster.state();
        let record = state.jobs.get(&job).expect("submitted");
        let statuses: Vec<JobStatus> = record.ops.iter().map(|op| op.status).collect();
        assert_eq!(statuses, [JobStatus::Success, JobStatus::Canceled]);
        let unknown =
            client.cancel_job(JobId(99), false).await.expect_err("the job does not exist");
        assert_eq!(unknown.fault().map(|fault| fault.code), Some(FaultCode::UnknownEntity));
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_killed_job_fails_and_releases_its_locks() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let client = cluster.client();
        let ops = vec![ops::delay_on(AGENT, 5_000).into()];
        let submitted = client.submit(vec![NewJob { ops }]).await.expect("answered");
        let job = *submitted[0].as_ref().expect("accepted");
        cluster.wait_for_state("the job runs", |state| state.locks.contains_key(&job)).await;
        assert_eq!(client.cancel_job(job, true).await.expect("answered"), CancelOutcome::Killed);
        assert_eq!(client.wait(job).await.status, JobStatus::Error);
        cluster.wait_for_state("no locks", |state| !state.locks.contains_key(&job)).await;
    });
}

/// Cancels a waiting job while the leader crashes at failpoint number `at`, if any. Returns the
/// failpoints that were reached.
fn cancel_with_crash(at: Option<usize>) -> Vec<String> {
    simulate(async {
        let mut cluster = SimCluster::new(7, 2).await;
        let (holder, waiters) = set_up(&cluster, 1).await;
        cluster.arm(CrashPlan { victim: LEADER, at, victim_runs_effects: false });
        let client = cluster.client();
        let waiter = waiters[0];
        let canceler = client.clone();
        let answer =
            tokio::task::spawn_local(async move { canceler.cancel_job(waiter, false).await });
        if at.is_some() {
            cluster.wait_until("the leader dies", |cluster| cluster.is_down(LEADER)).await;
            cluster.restart(LEADER).await;
        }
        let answer = answer.await.expect("no panic").expect("answered");
        let (points, fired) = cluster.disarm();
        assert_eq!(fired, at.is_some());
        assert!(answer.is_success(), "crash {:?}: {answer:?}", points.last());
        assert_eq!(status(&cluster, waiter), JobStatus::Canceled, "crash {:?}", points.last());
        assert_eq!(query_lock_queue(&cluster).await, [], "crash {:?}", points.last());
        client.wait(holder).await.expect_success();
        cluster.assert_invariants().await;
        points
    })
}

// covers: Q34
#[test]
fn a_cancel_survives_a_leader_crash_at_every_flush() {
    let points = cancel_with_crash(None);
    // At least one entry is flushed, to the log file and to the state file.
    assert!(points.len() >= 2, "{points:?}");
    for at in 0..points.len() {
        assert_eq!(cancel_with_crash(Some(at)), points[..=at]);
    }
}

// covers: C93 Q31 L63
#[test]
fn a_waiting_job_with_raised_priority_overtakes_the_others() {
    simulate(async {
        let mut cluster = SimCluster::new(1, 2).await;
        let (_, waiters) = set_up(&cluster, 3).await;
        let client = cluster.client();
        let changed = client.change_job_priority(waiters[2], -10).await.expect("answered");
        assert_eq!(changed, PriorityOutcome::Done { priority: -10 });
        wait_for_queue(&cluster, &[waiters[2], waiters[0], waiters[1]]).await;
        // The priority is in the Raft log, so the next leader has the same order.
        cluster.restart(LEADER).await;
        for waiter in &waiters {
            wait_until_blocked(&client, *waiter).await;
        }
        assert_eq!(query_lock_queue(&cluster).await, [waiters[2], waiters[0], waiters[1]]);
        for waiter in &waiters {
            client.wait(*waiter).await.expect_success();
        }
        let ended = client.change_job_priority(waiters[2], 0).await.expect("answered");
        assert_eq!(ended, PriorityOutcome::Finished);
        let refused =
            client.change_job_priority(waiters[2], 20).await.expect_err("invalid priority");
        assert_eq!(refused.fault().map(|fault| fault.code), Some(FaultCode::WrongInput));
        cluster.assert_invariants().await;
    });
}
