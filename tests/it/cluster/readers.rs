//! Tests that read-only clients cannot delay other clients.

use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use gantry_model::messages::{WaitJob, cluster_path};
use gantry_model::opcodes::{JobStatus, NewJob, TestDelay};
use gantry_model::query::Resource;
use gantry_model::units::Millis;
use gantry_runtime::{TASKS_MAX, simulate};
use gantry_tests::{MachineNumber, SimCluster, ops};
use gantry_wire::Role;
use tokio::time::timeout;

const MASTER: MachineNumber = MachineNumber(1);

/// A timeout that is longer than a reply takes, and shorter than any wait for a job.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

#[test]
fn a_reader_with_many_job_waits_delays_no_other_client() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let job = cluster.client().submit_one(ops::delay_on(MachineNumber(2), 600_000)).await;
        cluster.wait_for_state("the job runs", |state| state.locks.contains_key(&job)).await;
        let reader = cluster.client_as(Role::Reader, MASTER);
        let wait = Millis(30_000);
        let message = WaitJob { job, known: Some(JobStatus::Running), log_after: u64::MAX, wait };
        let waits = tokio::task::spawn_local(async move {
            let path = cluster_path();
            let ask = |_| reader.ask(&path, &message, Duration::from_secs(40));
            join_all((0..TASKS_MAX + 100).map(ask)).await
        });
        tokio::time::sleep(Duration::from_secs(1)).await;
        let client = cluster.client();
        let listed = timeout(REPLY_TIMEOUT, client.query(Resource::Node, &["name"], &[])).await;
        listed.expect("the master answers in time").expect("a list");
        assert!(!waits.is_finished());
        waits.abort();
    });
}

#[test]
fn an_administrator_does_not_wait_for_the_plans_of_readers() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let delay = TestDelay { repeat: 1_000, ..ops::delay(1) };
        let job = |n_ops| NewJob { ops: vec![delay.clone().into(); n_ops] };
        let reader = cluster.client_as(Role::Reader, MASTER);
        let mut plans = Box::pin(join_all((0..12).map(|_| reader.plan(job(1)))));
        assert!((&mut plans).now_or_never().is_none());
        let plan = cluster.client().plan(job(10)).await.expect("a plan");
        assert_eq!(plan.ops.iter().map(|op| op.steps.len()).sum::<usize>(), 10_000);
        assert!((&mut plans).now_or_never().is_none(), "the reader's plans are still queued");
        for plan in plans.await {
            plan.expect("a plan");
        }
        let refused = reader.plan(job(11)).await.expect_err("too many steps");
        let fault = refused.fault().expect("an answer of the master");
        assert_eq!(fault.message, "a plan can have at most 10000 steps");
    });
}
