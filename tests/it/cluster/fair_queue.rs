//! Tests that no user can starve the jobs of others.

use std::time::Duration;

use gantry_model::errors::FaultCode;
use gantry_model::ids::JobId;
use gantry_model::jobs::Origin;
use gantry_model::messages::SubmitJobs;
use gantry_model::messages::cluster_path;
use gantry_model::opcodes::{JobStatus, NewJob, OpRequest};
use gantry_model::reasons::Reason;
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};
use gantry_wire::RequestId;
use uuid::Uuid;

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);
const HOUR_MS: u64 = 3_600_000;

fn with_origin(op: impl Into<OpRequest>, origin: Origin) -> OpRequest {
    let mut request = op.into();
    request.common.origin = origin;
    request
}

fn as_user(op: impl Into<OpRequest>, name: &str) -> OpRequest {
    with_origin(op, Origin::User { name: name.to_owned() })
}

fn as_tenant(op: impl Into<OpRequest>, name: &str) -> OpRequest {
    with_origin(op, Origin::Tenant { name: name.to_owned(), project: None })
}

fn fencing_job() -> NewJob {
    let node = "node2".parse().expect("a name");
    NewJob { ops: vec![with_origin(ops::delay(1), Origin::Fencing { node })] }
}

async fn flooded_cluster(seed: u64, op: impl Into<OpRequest>, n_jobs: usize) -> SimCluster {
    let cluster = SimCluster::new(seed, 1).await;
    let jobs = vec![NewJob { ops: vec![op.into()] }; n_jobs];
    cluster.client().submit(jobs).await.expect("accepted");
    cluster
}

/// Asserts that a new job finishes while all earlier jobs are still unfinished.
async fn assert_overtakes(cluster: &SimCluster, op: impl Into<OpRequest>) {
    let n_unfinished = cluster.state().unfinished.len();
    cluster.client().run_ok(op).await;
    assert_eq!(cluster.state().unfinished.len(), n_unfinished);
}

#[test]
fn jobs_that_wait_for_a_lock_occupy_no_slot() {
    simulate(async {
        let cluster = flooded_cluster(1, ops::delay_on(FIRST, HOUR_MS), 60).await;
        assert_overtakes(&cluster, ops::delay(1)).await;
    });
}

#[test]
fn a_tenant_whose_jobs_all_could_run_leaves_slots_for_others() {
    simulate(async {
        let cluster = flooded_cluster(2, as_tenant(ops::delay(HOUR_MS), "bob"), 50).await;
        assert_overtakes(&cluster, as_tenant(ops::delay(1), "eve")).await;
        assert_overtakes(&cluster, ops::delay(1)).await;
    });
}

#[test]
fn fencing_and_the_watcher_run_while_all_slots_are_taken() {
    simulate(async {
        let cluster = flooded_cluster(3, ops::delay(HOUR_MS), 30).await;
        let watcher = Origin::Watcher { after_shutdown: false, user: None };
        assert_overtakes(&cluster, with_origin(ops::delay(1), watcher)).await;

        let master = cluster.system(FIRST).actor_ref::<SubmitJobs>(cluster_path());
        let request = RequestId(Uuid::from_u128(1));
        let message = SubmitJobs { request, jobs: vec![fencing_job()], ignores_drain: false };
        let answer = master.ask(message, Duration::from_secs(10)).await.expect("an answer");
        let job = answer.expect("accepted").remove(0).expect("accepted");
        cluster.client().wait(job).await.expect_success();
        assert_eq!(cluster.state().unfinished.len(), 30);
    });
}

#[test]
fn a_client_cannot_submit_a_job_as_fencing() {
    simulate(async {
        let cluster = SimCluster::new(3, 1).await;
        let refused = cluster.client().submit(vec![fencing_job()]).await.expect_err("refused");
        assert_eq!(refused.fault().map(|fault| fault.code), Some(FaultCode::Forbidden));
    });
}

#[test]
fn a_reason_trail_does_not_lift_the_limit_of_a_tenant() {
    simulate(async {
        let cluster = flooded_cluster(4, as_tenant(ops::delay(HOUR_MS), "bob"), 50).await;
        let mut op = as_tenant(ops::delay(1), "bob");
        op.common.reason.push(Reason {
            source: "gnt:watcher".into(),
            text: String::new(),
            at_ns: 0,
        });
        let refused =
            cluster.client().submit(vec![NewJob { ops: vec![op] }]).await.expect_err("refused");
        assert_eq!(refused.fault().map(|fault| fault.code), Some(FaultCode::QueueFull));
    });
}

#[test]
fn a_tenant_has_a_limit_of_unfinished_jobs() {
    simulate(async {
        let cluster = flooded_cluster(4, as_tenant(ops::delay(HOUR_MS), "bob"), 50).await;
        let more = vec![NewJob { ops: vec![as_tenant(ops::delay(1), "bob")] }];
        let refused =
            cluster.client().submit(more).await.expect_err("the tenant already has 50 jobs");
        assert_eq!(refused.fault().map(|fault| fault.code), Some(FaultCode::QueueFull));
    });
}

#[test]
fn another_user_gets_the_next_slot_before_the_rest_of_a_batch() {
    simulate(async {
        let cluster = flooded_cluster(5, as_user(ops::delay(5_000), "root"), 100).await;
        cluster.client().run_ok(as_user(ops::delay(1), "alice")).await;
        assert!(cluster.state().unfinished.len() >= 80);
    });
}

#[test]
fn a_job_that_gets_its_lock_waits_for_a_slot() {
    simulate(async {
        let cluster = SimCluster::new(6, 1).await;
        let client = cluster.client();
        let holder = client.submit_one(ops::delay_on(FIRST, 10_000)).await;
        let waiter = client.submit_one(ops::delay_on(FIRST, 1)).await;
        let other = client.submit_one(ops::delay(20_000)).await;
        client.run_ok(ops::set_max_running_jobs(1)).await;
        for job in [holder, waiter] {
            client.wait(job).await.expect_success();
        }
        assert_eq!(cluster.state().jobs[&other].status(), JobStatus::Success);
    });
}

/// Queues ten minutes of Bob's jobs on the first node. Returns a later job that needs both nodes.
async fn set_up_convoy(cluster: &SimCluster) -> JobId {
    let client = cluster.client();
    let bobs_job = NewJob { ops: vec![as_tenant(ops::delay_on(FIRST, 60_000), "bob")] };
    client.submit(vec![bobs_job; 10]).await.expect("accepted");
    let mut wide = ops::delay_on(FIRST, 1);
    wide.on_nodes.extend(ops::delay_on(SECOND, 1).on_nodes);
    let job = client.submit_one(wide).await;
    client.run_ok(ops::delay(100)).await;
    job
}

#[test]
fn others_overtake_a_job_that_waits_for_the_lock_of_a_tenant() {
    simulate(async {
        let cluster = SimCluster::new(7, 2).await;
        set_up_convoy(&cluster).await;
        for _ in 0..3 {
            assert_overtakes(&cluster, as_tenant(ops::delay_on(SECOND, 2_000), "eve")).await;
        }
        assert_overtakes(&cluster, ops::delay_on(SECOND, 1)).await;
    });
}

#[test]
fn an_overtaken_job_waits_for_only_one_job_of_the_tenant() {
    simulate(async {
        let cluster = SimCluster::new(8, 2).await;
        let wide = set_up_convoy(&cluster).await;
        cluster.client().wait(wide).await.expect_success();
        assert_eq!(cluster.state().unfinished.len(), 9);
    });
}
