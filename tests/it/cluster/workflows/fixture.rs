//! What the tests of all kinds of workflows share.

use std::collections::BTreeMap;
use std::time::Duration;

use gantry_engine::state::WORKFLOW_SOURCE;
use gantry_model::ids::{JobId, WorkflowId};
use gantry_model::names::NodeName;
use gantry_model::opcodes::{Dependency, InstanceCreate, NodeSetParams, OpRequest, TagsSet};
use gantry_model::tags::TagObject;
use gantry_model::workflows::{
    JobDefaults, WorkflowEvent, WorkflowRecord, WorkflowSpec, WorkflowStatus,
};
use gantry_tests::{MachineNumber, OOB_PROGRAM, SimCluster, ops};

pub(super) const SECOND: MachineNumber = MachineNumber(2);
pub(super) const THIRD: MachineNumber = MachineNumber(3);

/// Three machines that all vote.
pub(super) async fn with_three_voters() -> SimCluster {
    let mut cluster = SimCluster::with_pool(1, 3, 3).await;
    cluster.wait_for_raft_members(3, 0).await;
    cluster
}

/// Three voters. Each runs one of `db1` to `db3`, which have the same exclusion tag.
pub(super) async fn with_exclusive_guests() -> SimCluster {
    let cluster = with_three_voters().await;
    let tags = vec!["htools:iextags:svc".to_owned()];
    cluster.client().run_ok(TagsSet { object: TagObject::Cluster, tags }).await;
    for number in 1..=3 {
        let create = ops::create_diskless(&format!("db{number}"), MachineNumber(number));
        cluster.client().run_ok(InstanceCreate { tags: vec!["svc:db".to_owned()], ..create }).await;
    }
    cluster
}

pub(super) async fn enable_oob(cluster: &SimCluster, machine: MachineNumber) {
    let ndparams = Some(BTreeMap::from([("oob_program".to_owned(), OOB_PROGRAM.to_owned())]));
    cluster.client().run_ok(NodeSetParams { ndparams, ..ops::modify_node(machine) }).await;
}

/// Boots the machine once its out-of-band management has been told to switch it on.
pub(super) async fn boot_on_request(cluster: &mut SimCluster, machine: MachineNumber) {
    let request = format!("power-on {}", cluster.name(machine));
    let is_requested =
        |cluster: &SimCluster| cluster.oob_management().requests().contains(&request);
    cluster.wait_until("the machine is switched on", is_requested).await;
    cluster.restart(machine).await;
}

/// Starts a workflow from a client that dies right afterwards.
pub(super) async fn start(cluster: &SimCluster, spec: WorkflowSpec) -> WorkflowId {
    let client = cluster.client();
    let started = client.start_workflow(spec, JobDefaults::default()).await;
    client.die();
    started.expect("the workflow starts")
}

/// Waits until the workflow has ended or is paused, and asserts that it then has this status.
pub(super) async fn expect_status(
    cluster: &SimCluster,
    workflow: WorkflowId,
    status: WorkflowStatus,
) -> WorkflowRecord {
    cluster
        .wait_for_state("the workflow stops", |state| {
            state.workflows.get(&workflow).is_some_and(|record| !record.status.is_active())
        })
        .await;
    let record = WorkflowRecord::clone(&cluster.state().workflows[&workflow]);
    assert_eq!(record.status, status, "{:?}\n{}", record.problem, log_text(&record));
    record
}

/// The lines of the workflow's log.
pub(super) fn log_text(record: &WorkflowRecord) -> String {
    let mut lines = Vec::new();
    for entry in &record.log {
        if let WorkflowEvent::Message(text) | WorkflowEvent::Warning(text) = &entry.event {
            lines.push(text.as_str());
        }
    }
    lines.join("\n")
}

pub(super) fn problem_text(record: &WorkflowRecord) -> &str {
    &record.problem.as_ref().expect("it has a problem").text
}

/// The number of jobs that workflows have submitted and that are not archived.
pub(super) fn count_workflow_jobs(cluster: &SimCluster) -> usize {
    let state = cluster.state();
    let trails = state.jobs.values().map(|job| &job.ops[0].input.common.reason);
    trails.filter(|trail| trail.iter().any(|reason| reason.source == WORKFLOW_SOURCE)).count()
}

pub(super) fn primary_of(cluster: &SimCluster, instance: &str) -> NodeName {
    let state = cluster.state();
    let primary = state.find_instance(instance).expect("it exists").primary;
    state.nodes[&primary].name.clone()
}

/// Slows the hypervisors down, submits a migration, and waits until it is in progress.
pub(super) async fn begin_slow_migration(cluster: &SimCluster, instance: &str) -> JobId {
    cluster.guests().injector().set_latency(Duration::from_secs(3));
    let job = cluster.client().submit_one(ops::migrate(instance)).await;
    cluster
        .wait_for_state("the migration has begun", |state| {
            state.find_instance(instance).expect("it exists").open_migration.is_some()
        })
        .await;
    job
}

/// Submits a start that stays in the queue for 20 seconds.
pub(super) async fn queue_start(cluster: &SimCluster, instance: &str) -> JobId {
    queue(cluster, ops::startup(instance)).await
}

/// Submits a job that stays in the queue for 20 seconds.
pub(super) async fn queue(cluster: &SimCluster, op: impl Into<OpRequest>) -> JobId {
    let delay = cluster.client().submit_one(ops::delay(20_000)).await;
    let mut request: OpRequest = op.into();
    request.common.depends = vec![Dependency::on_job(delay, Vec::new())];
    cluster.client().submit_one(request).await
}

pub(super) fn assert_waited_for(record: &WorkflowRecord, job: JobId) {
    let log = log_text(record);
    assert!(log.contains(&format!("which can start guests: {job}")), "{log}");
}
