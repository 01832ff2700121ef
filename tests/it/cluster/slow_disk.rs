//! Tests in which a disk stalls for longer than the commit timeout. The proposer does not learn the
//! outcome, but the entry is still committed.

use std::time::Duration;

use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

/// The normal duration of a flush. It is longer than the interval at which conditions are polled.
const NORMAL_FLUSH: Duration = Duration::from_millis(20);

/// The duration of a flush while the disk stalls. It exceeds the commit timeout.
const STALLED_FLUSH: Duration = Duration::from_secs(45);

/// A commit that times out still takes effect, even the one that ends the job. The job actor tries
/// to place the job again, and then finds that it has ended.
#[test]
fn a_job_releases_its_locks_when_its_final_commit_times_out() {
    simulate(async {
        let cluster = SimCluster::new(1, 1).await;
        let leader = MachineNumber(1);
        let client = cluster.client();
        let job = client.submit_one(ops::delay_on(leader, 5_000)).await;
        cluster.wait_for_state("it holds its lock", |state| state.locks.contains_key(&job)).await;
        cluster.set_flush_duration(leader, STALLED_FLUSH);
        cluster.wait_for_state("it has ended", |state| !state.unfinished.contains(&job)).await;
        // The final commit times out after 30 s and its flush takes longer, so the actor is still
        // trying to place the job.
        let has_actor = |cluster: &SimCluster| {
            cluster.system(leader).actors().into_iter().any(|actor| actor.kind == "job")
        };
        assert!(has_actor(&cluster), "its actor does not know it yet");
        cluster.wait_until("its actor finds out", |cluster| !has_actor(cluster)).await;
        let held = client.query_locks().await.expect("an answer");
        assert!(held.iter().all(|row| row.owners.is_empty()), "{held:?}");
        cluster.set_flush_duration(leader, NORMAL_FLUSH);
        client.run_ok(ops::delay_on(leader, 10)).await;
        cluster.assert_invariants().await;
    });
}

#[test]
fn jobs_continue_and_end_once_when_commits_are_late() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let leader = MachineNumber(1);
        // Delay each log entry in turn, from the first one after the submission to past the job's
        // last one.
        for n_entries in 1..12 {
            cluster.set_flush_duration(leader, NORMAL_FLUSH);
            let client = cluster.client();
            let name = format!("web{n_entries}");
            let late_after = cluster.state().revision.0 + n_entries;
            let op = ops::create(&name, MachineNumber(2));
            let job = tokio::task::spawn_local(async move { client.submit_and_wait(op).await });
            let name = ops::instance_name(&name);
            cluster
                .wait_for_state("the entry is written", |state| {
                    let ended = state.unfinished.is_empty();
                    let created = state.instance_by_name(&name).is_some();
                    state.revision.0 >= late_after || (created && ended)
                })
                .await;
            cluster.set_flush_duration(leader, STALLED_FLUSH);
            tokio::time::sleep(STALLED_FLUSH * 3).await;
            cluster.set_flush_duration(leader, NORMAL_FLUSH);
            job.await.expect("no panic").expect_success();
            cluster.assert_invariants().await;
        }
    });
}

#[test]
fn a_raft_member_with_a_slow_disk_restarts_after_a_crash_at_any_time() {
    for crash_after_ms in [5, 25, 60, 110, 180, 300] {
        simulate(async move {
            let second = MachineNumber(2);
            let crash_after = Duration::from_millis(crash_after_ms);
            let mut cluster = SimCluster::with_pool(74, 3, 3).await;
            cluster.wait_for_raft_members(3, 0).await;
            let client = cluster.client();
            client.run_ok(ops::delay(1)).await;
            cluster.set_flush_duration(second, Duration::from_millis(50));
            let jobs = client.submit_ops((0..40).map(|_| ops::delay(1))).await.expect("accepted");
            tokio::time::sleep(crash_after).await;
            cluster.crash(second);
            cluster.set_flush_duration(second, Duration::ZERO);
            cluster.restart(second).await;
            for job in jobs {
                client.wait(job).await.expect_success();
            }
            cluster.assert_invariants().await;
        });
    }
}
