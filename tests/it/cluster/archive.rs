//! Tests of job archiving. Archived jobs disappear from lists but can still be queried.

use std::time::Duration;

use gantry_model::errors::FaultCode;
use gantry_model::ids::JobId;
use gantry_model::opcodes::{Dependency, JobStatus, OpRequest};
use gantry_model::query::Resource;
use gantry_model::units::Millis;
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimClient, SimCluster, ops};

async fn list_job_ids(client: &SimClient) -> Vec<serde_json::Value> {
    let table = client.query(Resource::Job, &["id"], &[]).await.expect("a table");
    job_ids(&table)
}

fn job_ids(table: &gantry_model::query::Table) -> Vec<serde_json::Value> {
    table.rows.iter().map(|row| serde_json::to_value(&row[0]).expect("a cell")).collect()
}

// covers: C87 S226 S230 Q49
#[test]
fn an_archived_job_is_not_listed_but_can_be_queried_even_after_a_crash() {
    simulate(async {
        let mut cluster = SimCluster::new(1, 2).await;
        let client = cluster.client();
        let first = client.run_ok(ops::delay(10)).await.job;
        let second = client.run_ok(ops::delay(10)).await.job;
        // The second node was added by a job too.
        let n_jobs = list_job_ids(&client).await.len();
        let before = client.query_jobs(vec![first]).await.expect("it exists");
        let answers = client.archive(vec![first, JobId(99)]).await.expect("an answer");
        assert_eq!(answers[0], Ok(()));
        let fault = answers[1].clone().expect_err("the job does not exist");
        assert_eq!(fault.code, FaultCode::UnknownEntity);
        assert_eq!(list_job_ids(&client).await.len(), n_jobs - 1);

        cluster.crash(MachineNumber(1));
        cluster.restart(MachineNumber(1)).await;
        let client = cluster.client();
        assert_eq!(client.query_jobs(vec![first]).await.expect("it is in the history"), before);
        let end = client.wait(first).await;
        assert_eq!(end.status, JobStatus::Success, "a waiting client gets the result");
        let archived = client.query_archived(&["id", "archived"], &[]).await.expect("a table");
        assert_eq!(job_ids(&archived).len(), n_jobs);
        assert_eq!(list_job_ids(&client).await.len(), n_jobs - 1);
        let again = client.archive(vec![first]).await.expect("an answer");
        let fault = again[0].clone().expect_err("the job is already archived");
        assert!(fault.message.contains("archived already"), "{fault:?}");
        client.archive(vec![second]).await.expect("an answer")[0].clone().expect("archived");
        cluster.assert_invariants().await;
    });
}

// covers: C87
#[test]
fn a_job_that_has_not_ended_is_not_archived() {
    simulate(async {
        let cluster = SimCluster::new(1, 1).await;
        let client = cluster.client();
        let job = client.submit_one(ops::delay(5_000)).await;
        let answers = client.archive(vec![job]).await.expect("an answer");
        let fault = answers[0].clone().expect_err("it runs");
        assert_eq!(fault.code, FaultCode::WrongState);
        let none = client.auto_archive(None).await.expect("an answer");
        assert_eq!((none.archived, none.left), (0, 0));
        cluster.assert_invariants().await;
    });
}

/// How long a test waits for archiving: longer than the interval between two checks for old jobs.
const ARCHIVE_DELAY: Duration = Duration::from_secs(6 * 60);

/// Jumps the master's wall clock forward, so that the simulation need not run through that time.
fn advance_clock_minutes(cluster: &SimCluster, minutes: i64) {
    let master = cluster.system(MachineNumber(1)).platform().sim_node();
    master.expect("a simulated node").jump_clock(minutes * 60 * 1_000_000);
}

/// The cluster actor's timer archives the jobs without any request.
// covers: S228
#[test]
fn jobs_are_archived_automatically_six_hours_after_their_end() {
    simulate(async {
        let cluster = SimCluster::new(1, 1).await;
        let client = cluster.client();
        let old = client.run_ok(ops::delay(10)).await.job;
        advance_clock_minutes(&cluster, 20);
        let young = client.run_ok(ops::delay(10)).await.job;
        let are_unarchived = || {
            let jobs = &cluster.state().jobs;
            (jobs.contains_key(&old), jobs.contains_key(&young))
        };

        advance_clock_minutes(&cluster, 5 * 60 + 30);
        tokio::time::sleep(ARCHIVE_DELAY).await;
        assert_eq!(are_unarchived(), (true, true), "none is six hours old");
        advance_clock_minutes(&cluster, 10);
        tokio::time::sleep(ARCHIVE_DELAY).await;
        assert_eq!(are_unarchived(), (false, true));
        let found = client.query_jobs(vec![old]).await.expect("it is in the history");
        assert_eq!(found[0].status(), JobStatus::Success);
        advance_clock_minutes(&cluster, 10);
        tokio::time::sleep(ARCHIVE_DELAY).await;
        assert_eq!(are_unarchived(), (false, false));
        assert_eq!(cluster.state().history.count, 3, "two jobs and the record of a change");
        cluster.assert_invariants().await;
    });
}

// covers: C88 S227
#[test]
fn autoarchive_archives_only_jobs_that_are_old_enough() {
    simulate(async {
        let cluster = SimCluster::new(1, 1).await;
        let client = cluster.client();
        client.run_ok(ops::delay(10)).await;
        tokio::time::sleep(Duration::from_secs(100)).await;
        client.run_ok(ops::delay(10)).await;
        let old = client.auto_archive(Some(Millis(60_000))).await.expect("an answer");
        assert_eq!((old.archived, old.left), (1, 0));
        let all = client.auto_archive(None).await.expect("an answer");
        assert_eq!((all.archived, all.left), (1, 0));
        assert!(list_job_ids(&client).await.is_empty());
        cluster.assert_invariants().await;
    });
}

// covers: Q33
#[test]
fn a_job_may_depend_on_one_that_is_archived() {
    simulate(async {
        let cluster = SimCluster::new(4, 1).await;
        let client = cluster.client();
        let first = client.run_ok(ops::delay(10)).await.job;
        client.archive(vec![first]).await.expect("an answer")[0].clone().expect("archived");
        let after = |states: Vec<JobStatus>| {
            let mut request = OpRequest::from(ops::delay(10));
            request.common.depends = vec![Dependency::on_job(first, states)];
            request
        };
        assert_eq!(client.submit_and_wait(after(Vec::new())).await.status, JobStatus::Success);
        let satisfied = client.submit_and_wait(after(vec![JobStatus::Success])).await;
        assert_eq!(satisfied.status, JobStatus::Success);
        let unsatisfied = client.submit_and_wait(after(vec![JobStatus::Error])).await;
        let text = unsatisfied.fault.expect("it did not fail").message;
        assert!(text.contains("is archived and is not known to have ended"), "{text}");
    });
}
