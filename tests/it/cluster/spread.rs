//! Tests of jobs that other master candidates run for the master.

use std::collections::BTreeSet;
use std::time::Duration;

use gantry_model::config::JobPlacement;
use gantry_model::ids::JobId;
use gantry_model::messages::CancelOutcome;
use gantry_model::opcodes::JobStatus;
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);
const THIRD: MachineNumber = MachineNumber(3);
const ALL: [MachineNumber; 3] = [FIRST, SECOND, THIRD];

/// Builds a cluster of three master candidates that take turns running jobs.
async fn cluster_with_spread_jobs(seed: u64) -> SimCluster {
    let mut cluster = SimCluster::with_pool(seed, 3, 3).await;
    cluster.wait_for_raft_members(3, 0).await;
    cluster.client().run_ok(ops::place_jobs(JobPlacement::Spread)).await;
    cluster
}

/// Returns the jobs that `machine` runs on behalf of the master.
fn hosted_jobs(cluster: &SimCluster, machine: MachineNumber) -> BTreeSet<JobId> {
    let actors = cluster.system(machine).actors().into_iter();
    let job_actors = actors.filter(|actor| actor.path.kind() == "hosted-job");
    let id = |path: &str| path.split('/').nth(2).and_then(|id| id.parse().ok()).map(JobId);
    job_actors.filter_map(|actor| id(actor.path.as_str())).collect()
}

/// Starts one delay job per machine and waits until all of them are running.
async fn start_long_jobs(cluster: &SimCluster, duration_ms: u64) -> Vec<JobId> {
    let client = cluster.client();
    let mut jobs = Vec::new();
    for _ in ALL {
        jobs.push(client.submit_one(ops::delay(duration_ms)).await);
    }
    let all_running =
        |cluster: &SimCluster| jobs.iter().all(|job| cluster.state().locks.contains_key(job));
    cluster.wait_until("all of them act", all_running).await;
    jobs
}

fn host_of(cluster: &SimCluster, job: JobId) -> Option<MachineNumber> {
    ALL.into_iter().find(|machine| hosted_jobs(cluster, *machine).contains(&job))
}

#[test]
fn candidates_take_turns_with_jobs_and_leave_nothing_behind() {
    simulate(async {
        let cluster = cluster_with_spread_jobs(701).await;
        let jobs = start_long_jobs(&cluster, 5_000).await;
        let hosts: Vec<_> = jobs.iter().map(|job| host_of(&cluster, *job)).collect();
        let leader = cluster.leader().expect("somebody leads");
        let remote_hosts: BTreeSet<_> = hosts.iter().flatten().copied().collect();
        assert_eq!(hosts.iter().filter(|host| host.is_none()).count(), 1, "{hosts:?}");
        assert_eq!(remote_hosts, ALL.into_iter().filter(|machine| *machine != leader).collect());
        for job in jobs {
            assert_eq!(cluster.client().wait(job).await.status, JobStatus::Success);
        }
        let nothing_is_left = |cluster: &SimCluster| {
            ALL.into_iter().all(|machine| hosted_jobs(cluster, machine).is_empty())
        };
        cluster.wait_until("nothing is left of them", nothing_is_left).await;
        cluster.assert_invariants().await;
    });
}

#[test]
fn jobs_on_other_nodes_see_what_was_done_under_their_locks_before() {
    simulate(async {
        let cluster = cluster_with_spread_jobs(702).await;
        let client = cluster.client();
        // Each job succeeds only if it sees the result of the previous one, which ran elsewhere.
        for _ in 0..4 {
            client.run_ok(ops::create("web1", SECOND)).await;
            client.run_ok(ops::remove("web1")).await;
        }
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_job_resumes_and_runs_once_when_its_host_crashes() {
    simulate(async {
        let mut cluster = cluster_with_spread_jobs(703).await;
        let jobs = start_long_jobs(&cluster, 20_000).await;
        let leader = cluster.leader().expect("somebody leads");
        let lost = jobs
            .iter()
            .copied()
            .find(|job| host_of(&cluster, *job).is_some_and(|host| host != leader));
        let lost = lost.expect("one is away");
        let host = host_of(&cluster, lost).expect("one is away");
        cluster.crash(host);
        for job in jobs {
            assert_eq!(cluster.client_at(leader).wait(job).await.status, JobStatus::Success);
        }
        assert!(cluster.state().jobs[&lost].attempt > gantry_model::ids::JobAttempt(1));
        cluster.restart(host).await;
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_new_master_resumes_jobs_that_ran_on_other_nodes() {
    simulate(async {
        let mut cluster = cluster_with_spread_jobs(704).await;
        let jobs = start_long_jobs(&cluster, 20_000).await;
        let leader = cluster.leader().expect("somebody leads");
        cluster.crash(leader);
        let other = ALL.into_iter().find(|machine| *machine != leader).expect("three machines");
        for job in jobs {
            assert_eq!(cluster.client_at(other).wait(job).await.status, JobStatus::Success);
        }
        cluster.restart(leader).await;
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_job_that_waits_for_locks_elsewhere_can_be_canceled() {
    simulate(async {
        let cluster = cluster_with_spread_jobs(705).await;
        let client = cluster.client();
        let lock_owner = client.submit_one(ops::delay_on(THIRD, 60_000)).await;
        cluster.wait_for_state("it acts", |state| state.locks.contains_key(&lock_owner)).await;
        let mut n_remote = 0;
        for _ in ALL {
            let waiter = client.submit_one(ops::delay_on(THIRD, 1)).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            n_remote += u32::from(host_of(&cluster, waiter).is_some());
            let answer = client.cancel_job(waiter, false).await.expect("an answer");
            assert_eq!(answer, CancelOutcome::Stopped);
        }
        assert_eq!(n_remote, 2, "the master has one of three");
        client.cancel_job(lock_owner, false).await.expect("an answer");
        cluster.wait_until_idle().await;
        cluster.assert_invariants().await;
    });
}
