//! Tests of many concurrent jobs and of repeated submissions.

use std::time::Duration;

use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::ids::JobId;
use gantry_model::messages::{SubmitJobs, cluster_path};
use gantry_model::opcodes::{JobStatus, NewJob};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimClient, SimCluster, ops};
use gantry_wire::RequestId;
use uuid::Uuid;

// covers: Q24
#[test]
fn three_hundred_jobs_at_once_get_consecutive_ids_and_all_succeed() {
    simulate(async {
        let cluster = SimCluster::new(1, 1).await;
        let client = cluster.client();
        let jobs = client.submit_ops((0..300).map(|_| ops::delay(10))).await.expect("accepted");
        assert_eq!(jobs.len(), 300);
        assert!(jobs.windows(2).all(|pair| pair[1].0 == pair[0].0 + 1), "{jobs:?}");
        cluster.assert_invariants().await;
        let state = cluster.state();
        for job in jobs {
            let status = state.jobs.get(&job).map(|job| job.status());
            assert_eq!(status, Some(JobStatus::Success), "job {job}");
        }
    });
}

// covers: Q28 O12
#[test]
fn a_new_running_job_limit_applies_at_once_even_if_the_old_one_is_reached() {
    simulate(async {
        let cluster = SimCluster::new(1, 1).await;
        let client = cluster.client();
        client.run_ok(ops::set_max_running_jobs(1)).await;
        let jobs = client.submit_ops((0..3).map(|_| ops::delay(60_000))).await.expect("accepted");
        let n_running = |state: &ClusterState| {
            let started = jobs.iter().filter(|job| state.jobs[*job].start.is_some());
            started.filter(|job| state.unfinished.contains(*job)).count()
        };
        cluster.wait_for_state("one runs", |state| n_running(state) == 1).await;
        client.run_ok(ops::set_max_running_jobs(2)).await;
        cluster.wait_for_state("two run", |state| n_running(state) == 2).await;
        assert_eq!(cluster.state().unfinished.len(), 3, "none of them has ended");
        cluster.assert_invariants().await;
    });
}

#[test]
fn jobs_submitted_during_a_leader_restart_are_created_once() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(1, 3, 3).await;
        cluster.wait_for_raft_members(3, 0).await;
        cluster.wait_until_idle().await;
        let before = cluster.state().last_job;
        let submitting: Vec<_> = (0..40)
            .map(|n| {
                let client = cluster.client_at(MachineNumber(n % 2 + 1));
                tokio::task::spawn_local(async move {
                    tokio::time::sleep(Duration::from_millis(n as u64)).await;
                    client.submit_one(ops::delay(50)).await
                })
            })
            .collect();
        tokio::time::sleep(Duration::from_millis(20)).await;
        cluster.restart(MachineNumber(1)).await;
        let mut jobs = Vec::new();
        for submission in submitting {
            jobs.push(submission.await.expect("no panic"));
        }
        jobs.sort();
        let expected: Vec<JobId> = (1..=40).map(|n| JobId(before.0 + n)).collect();
        assert_eq!(jobs, expected, "no job is lost or duplicated");
        cluster.assert_invariants().await;
    });
}

async fn submit(client: &SimClient, request: u128) -> Vec<Result<JobId, Fault>> {
    let jobs = (0..3).map(|_| NewJob { ops: vec![ops::delay(1).into()] }).collect();
    let message =
        SubmitJobs { request: RequestId(Uuid::from_u128(request)), jobs, ignores_drain: false };
    let to = cluster_path();
    client.ask(&to, &message, Duration::from_secs(10)).await.expect("an answer").expect("accepted")
}

#[test]
fn a_repeated_request_gets_the_same_ids_even_after_a_restart() {
    simulate(async {
        let mut cluster = SimCluster::new(1, 1).await;
        let first = submit(&cluster.client(), 1).await;
        assert_eq!(submit(&cluster.client(), 1).await, first);
        assert_ne!(submit(&cluster.client(), 2).await, first);
        cluster.wait_until_idle().await;
        assert_eq!(submit(&cluster.client(), 1).await, first, "after its jobs have ended");
        cluster.restart(MachineNumber(1)).await;
        assert_eq!(submit(&cluster.client(), 1).await, first, "after a restart");
        cluster.assert_invariants().await;
        let n_delays = cluster.state().jobs.len();
        assert_eq!(n_delays, 6, "two requests of three jobs");
    });
}

#[test]
fn nodes_create_their_instances_at_the_same_time() {
    let measure = |n_nodes: usize| {
        simulate(async {
            let cluster = SimCluster::with_pool(1, 3, 1).await;
            cluster.disks().injector().set_latency(Duration::from_secs(1));
            let create = |n| ops::create(&format!("web{n}"), MachineNumber(1 + n % n_nodes));
            let client = cluster.client();
            let start = tokio::time::Instant::now();
            for job in client.submit_ops((0..12).map(create)).await.expect("accepted") {
                client.wait(job).await.expect_success();
            }
            start.elapsed()
        })
    };
    let on_one = measure(1);
    let on_three = measure(3);
    assert!(on_three * 5 < on_one * 2, "{on_three:?} on three nodes, {on_one:?} on one");
}

#[test]
fn the_outcomes_of_a_batch_stop_at_the_first_job_that_has_not_ended() {
    simulate(async {
        let cluster = SimCluster::new(1, 1).await;
        let client = cluster.client();
        let delays = [1, 1, 3_600_000, 1].map(ops::delay);
        let jobs = client.submit_ops(delays).await.expect("accepted");
        for index in [0, 1, 3] {
            client.wait(jobs[index]).await.expect_success();
        }
        let ends = client.query_job_ends(jobs).await.expect("an answer");
        let statuses: Vec<JobStatus> = ends.iter().map(|end| end.status).collect();
        assert_eq!(statuses, [JobStatus::Success; 2]);
    });
}

#[test]
fn the_next_job_starts_while_the_end_of_a_job_is_being_committed() {
    simulate(async {
        let cluster = SimCluster::new(1, 1).await;
        let client = cluster.client();
        client.run_ok(ops::set_max_running_jobs(2)).await;
        let delays = [10_000, 3_600_000, 1].map(ops::delay);
        let jobs = client.submit_ops(delays).await.expect("accepted");
        cluster.wait_for_state("it runs", |state| state.jobs[&jobs[0]].start.is_some()).await;
        cluster.set_flush_duration(MachineNumber(1), Duration::from_millis(200));
        client.wait(jobs[2]).await.expect_success();
        let state = cluster.state();
        // An entry has the time at which it was proposed.
        let proposed = state.jobs[&jobs[0]].end.expect("it has ended");
        let started = state.jobs[&jobs[2]].start.expect("it has started");
        assert!(started.0.abs_diff(proposed.0) < 100_000, "{started:?} {proposed:?}");
    });
}
