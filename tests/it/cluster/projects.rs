//! Quotas and memberships, with jobs that run at the same time or wait.

use gantry_model::accounts::{AccountChange, ProjectChange, QuotaKind, Role};
use gantry_model::errors::FaultCode;
use gantry_model::ids::JobId;
use gantry_model::names::ProjectName;
use gantry_model::opcodes::{InstanceCreate, JobStatus, NewJob, OpRequest, Precondition};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

fn shop() -> ProjectName {
    "shop".parse().expect("valid")
}

async fn change_shop(cluster: &SimCluster, change: ProjectChange) {
    let changes = vec![AccountChange::ChangeProject(shop(), change)];
    cluster.client().change_accounts(changes).await.expect("accepted");
}

/// Three nodes, and a project that may have two instances.
async fn with_shop(seed: u64) -> SimCluster {
    let mut cluster = SimCluster::with_pool(seed, 3, 3).await;
    cluster.wait_for_raft_members(3, 0).await;
    let changes = vec![AccountChange::AddProject(shop())];
    cluster.client().change_accounts(changes).await.expect("accepted");
    change_shop(&cluster, ProjectChange::Limit(QuotaKind::Instances, Some(2))).await;
    cluster
}

fn in_shop(op: InstanceCreate) -> OpRequest {
    InstanceCreate { settings: Some([("project", "shop")].into_iter().collect()), ..op }.into()
}

/// Submits six creations. Those on different nodes share no lock.
async fn submit_too_many(
    cluster: &SimCluster,
    create: fn(&str, MachineNumber) -> InstanceCreate,
) -> Vec<JobId> {
    let jobs = (0..6).map(|number| {
        let op = create(&format!("web{number}"), MachineNumber(1 + number % 3));
        NewJob { ops: vec![in_shop(op)] }
    });
    let ids = cluster.client().submit(jobs.collect()).await.expect("accepted");
    ids.into_iter().map(|id| id.expect("valid")).collect()
}

async fn assert_two_succeed(cluster: &SimCluster, jobs: Vec<JobId>) {
    let mut failures = Vec::new();
    for job in jobs {
        failures.extend(cluster.client().wait(job).await.fault.map(|fault| fault.code));
    }
    assert_eq!(failures, [FaultCode::InsufficientResources; 4]);
    assert_eq!(cluster.state().instances.len(), 2);
    cluster.assert_invariants().await;
}

#[test]
fn concurrent_jobs_cannot_exceed_a_quota() {
    for create in [ops::create, ops::create_diskless] {
        simulate(async move {
            let cluster = with_shop(1).await;
            let jobs = submit_too_many(&cluster, create).await;
            assert_two_succeed(&cluster, jobs).await;
        });
    }
}

#[test]
fn a_quota_holds_across_a_change_of_master() {
    simulate(async {
        let cluster = with_shop(2).await;
        let jobs = submit_too_many(&cluster, ops::create).await;
        let successor = cluster.node(MachineNumber(2));
        cluster.client().fail_over_master(successor).await.expect("it is a candidate");
        assert_two_succeed(&cluster, jobs).await;
    });
}

#[test]
fn a_waiting_job_fails_after_its_user_has_left_the_project() {
    simulate(async {
        let cluster = with_shop(3).await;
        let client = cluster.client();
        let ann = || "ann".parse().expect("valid");
        client.change_accounts(vec![AccountChange::AddUser(ann())]).await.expect("accepted");
        change_shop(&cluster, ProjectChange::Member(ann(), Some(Role::Manager))).await;
        client.run_ok(in_shop(ops::create("web1", MachineNumber(1)))).await;

        client.submit_one(ops::delay_on(MachineNumber(1), 10_000)).await;
        let mut removal = OpRequest::from(ops::remove("web1"));
        removal.common.expected.push(Precondition::Member { project: shop(), user: ann() });
        let job = client.submit_one(removal).await;
        change_shop(&cluster, ProjectChange::Member(ann(), None)).await;

        assert_eq!(client.wait(job).await.status, JobStatus::Error);
        assert_eq!(cluster.state().instances.len(), 1);
    });
}
