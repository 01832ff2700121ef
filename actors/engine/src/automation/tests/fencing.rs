//! Tests of automatic fencing: which unresponsive nodes are fenced, and which jobs are submitted.

use std::collections::BTreeSet;

use gantry_model::config::{
    AdminState, DiskTemplate, Instance, NodeChange, NodeOverrides, NodeRole,
};
use gantry_model::deltas::ConfigDelta;
use gantry_model::fencing::{ControllerProblem, FencingChange, Proof};
use gantry_model::ids::{JobId, NodeUuid, Revision};
use gantry_model::lease::{LeaseChange, WatchdogTimeout};
use gantry_model::opcodes::{JobStatus, NewJob, OpCode};
use gantry_model::units::Timestamp;

use crate::automation::fencing::{Fencing, FencingEffect, MISSED_POLLS_MAX};
use crate::state::JobFact;
use crate::state::tests::sample::{Log, instance, node, node_id};

fn ids(numbers: &[u8]) -> BTreeSet<NodeUuid> {
    numbers.iter().copied().map(node_id).collect()
}

/// An instance that should run on node 2, with its secondary on node 3.
fn mirrored_instance(number: u8) -> Instance {
    Instance {
        primary: node_id(2),
        secondary: Some(node_id(3)),
        disk_template: DiskTemplate::FakeMirrored,
        admin_state: AdminState::Up,
        ..instance(number)
    }
}

fn auto_failover(log: &Log, enabled: bool) -> ConfigDelta {
    let mut cluster = Box::new(log.state.cluster.as_deref().expect("there is one").clone());
    cluster.settings.auto_failover = enabled;
    ConfigDelta::ClusterSet { expected: cluster.serial, cluster }
}

/// Four nodes with an out-of-band helper; node 2 runs `web1`.
fn cluster() -> Log {
    let mut log = Log::new();
    log.apply_config(vec![
        auto_failover(&log, true),
        ConfigDelta::NodeAdd(Box::new(node(4))),
        ConfigDelta::InstanceAdd(Box::new(mirrored_instance(1))),
    ]);
    let ndparams =
        NodeOverrides { oob_program: Some("/bin/oob".into()), ..NodeOverrides::default() };
    let helper = NodeChange { ndparams: Some(ndparams), ..NodeChange::default() };
    for number in 1..=4 {
        change_node(&mut log, number, helper.clone());
    }
    log
}

fn change_node(log: &mut Log, number: u8, change: NodeChange) {
    let node = node_id(number);
    let change = Box::new(change);
    log.apply_config(vec![ConfigDelta::NodeChange { node, expected: None, change }]);
}

fn change_record(log: &mut Log, change: FencingChange) {
    log.apply_config(vec![ConfigDelta::Fencing { node: node_id(2), change }]);
}

/// Polls until the unresponsive nodes time out. Only the last poll may have effects.
fn poll_until_timeout(fencing: &mut Fencing, log: &Log, answered: &[u8]) -> Vec<FencingEffect> {
    for _ in 1..MISSED_POLLS_MAX {
        assert_eq!(fencing.step(&log.state, &ids(answered), log.now), []);
    }
    fencing.step(&log.state, &ids(answered), log.now)
}

fn submitted_jobs(effects: Vec<FencingEffect>) -> Vec<NewJob> {
    match <[FencingEffect; 1]>::try_from(effects) {
        Ok([FencingEffect::Submit { node, jobs, .. }]) => {
            assert_eq!(node.as_str(), "node2");
            jobs
        }
        other => panic!("nothing is submitted: {other:?}"),
    }
}

fn summaries(jobs: &[NewJob]) -> Vec<String> {
    let op_summaries = |job: &NewJob| job.ops.iter().map(|op| op.op.summary()).collect::<Vec<_>>();
    jobs.iter().map(|job| op_summaries(job).join(", ")).collect()
}

fn end_job(log: &mut Log, job: JobId, status: JobStatus) {
    let n_ops = log.state.jobs.get(&job).expect("submitted").ops.len();
    for op_idx in 0..u32::try_from(n_ops).expect("few") {
        log.apply_facts(job, vec![JobFact::OpEnded { op_idx, status, result: None, fault: None }]);
        if status != JobStatus::Success {
            break;
        }
    }
}

#[test]
fn instances_fail_over_in_their_start_order() {
    let mut log = cluster();
    let mut first = mirrored_instance(2);
    first.settings.set("start_order", "1").expect("valid");
    log.apply_config(vec![ConfigDelta::InstanceAdd(Box::new(first))]);
    let jobs = submitted_jobs(poll_until_timeout(&mut Fencing::default(), &log, &[3, 4]));
    let summaries = summaries(&jobs);
    assert_eq!(summaries[1], "INSTANCE_FAILOVER(web2)");
    assert_eq!(summaries[3], "INSTANCE_FAILOVER(web1)");
    let distances = |job: &NewJob| -> Vec<u32> {
        job.ops[0].common.depends.iter().filter_map(|dependency| dependency.back).collect()
    };
    assert_eq!(distances(&jobs[2]), [2, 1], "the wait follows the power-off and web2");
    assert_eq!(distances(&jobs[3]), [3, 1], "web1 follows the power-off and the wait");
}

#[test]
fn unresponsive_node_is_powered_off_before_its_instances_fail_over() {
    let log = cluster();
    let mut fencing = Fencing::default();
    for _ in 1..MISSED_POLLS_MAX {
        assert_eq!(fencing.step(&log.state, &ids(&[3, 4]), log.now), []);
    }
    // A single response resets the count.
    assert_eq!(fencing.step(&log.state, &ids(&[2, 3, 4]), log.now), []);
    let jobs = submitted_jobs(poll_until_timeout(&mut fencing, &log, &[3, 4]));
    assert_eq!(summaries(&jobs), ["OOB_COMMAND", "INSTANCE_FAILOVER(web1)"]);
    let OpCode::OobCommand(off) = &jobs[0].ops[0].op else { panic!("{jobs:?}") };
    assert!(off.prove && off.ignore_status);
    let depends = &jobs[1].ops[0].common.depends;
    assert_eq!((depends[0].back, &depends[0].states[..]), (Some(1), &[JobStatus::Success][..]));
}

#[test]
fn candidate_pool_is_refilled_without_delaying_the_failover() {
    let mut log = cluster();
    for number in 2..=3 {
        change_node(&mut log, number, NodeChange::from_role(NodeRole::Candidate));
    }
    let jobs = submitted_jobs(poll_until_timeout(&mut Fencing::default(), &log, &[3, 4]));
    let summary = ["OOB_COMMAND", "INSTANCE_FAILOVER(web1)", "CLUSTER_SET_PARAMS"];
    assert_eq!(summaries(&jobs), summary);
    let depends: Vec<_> = jobs.iter().flat_map(|job| &job.ops[0].common.depends).collect();
    assert_eq!(
        depends.iter().map(|dependency| dependency.back).collect::<Vec<_>>(),
        [Some(1), Some(2), Some(1)]
    );
}

#[test]
fn no_fencing_if_disabled_or_without_a_helper_or_a_target() {
    let mut fencing = Fencing::default();
    let silent = |log: &Log, fencing: &mut Fencing| poll_until_timeout(fencing, log, &[3, 4]);
    let mut log = cluster();
    log.apply_config(vec![auto_failover(&log, false)]);
    assert_eq!(silent(&log, &mut fencing), []);
    let mut log = cluster();
    let none = NodeOverrides { oob_program: Some("!".into()), ..NodeOverrides::default() };
    change_node(&mut log, 2, NodeChange { ndparams: Some(none), ..NodeChange::default() });
    assert_eq!(silent(&log, &mut fencing), [], "no helper can confirm the power-off");
    let mut log = cluster();
    change_node(&mut log, 3, NodeChange::from_role(NodeRole::Offline));
    assert_eq!(
        poll_until_timeout(&mut Fencing::default(), &log, &[4]),
        [],
        "the secondary is offline"
    );
}

#[test]
fn no_fencing_if_too_many_nodes_are_unresponsive() {
    let log = cluster();
    let effects = poll_until_timeout(&mut Fencing::default(), &log, &[3]);
    let [FencingEffect::TooManySilent { silent }] = &effects[..] else { panic!("{effects:?}") };
    assert_eq!(silent.iter().map(|name| name.as_str()).collect::<Vec<_>>(), ["node2", "node4"]);
}

#[test]
fn fencing_is_retried_with_backoff_and_never_concurrently() {
    let mut log = cluster();
    let mut fencing = Fencing::default();
    let mut effects = poll_until_timeout(&mut fencing, &log, &[3, 4]);
    for minutes in [1, 2, 4] {
        let jobs = submitted_jobs(effects);
        let ids: Vec<JobId> = jobs[..1].iter().map(|job| log.submit(job.clone())).collect();
        let again = |fencing: &mut Fencing, log: &Log, now| {
            fencing.step(&log.state, &self::ids(&[3, 4]), now)
        };
        let late = Timestamp(log.now.0 + 86_400_000_000);
        assert_eq!(again(&mut fencing, &log, late), [], "it is under way");
        end_job(&mut log, ids[0], JobStatus::Error);
        let ended = log.state.jobs.get(&ids[0]).and_then(|job| job.end).expect("it has ended");
        let next = Timestamp(ended.0 + minutes * 60_000_000);
        let failed = again(&mut fencing, &log, Timestamp(next.0 - 1));
        let [FencingEffect::Failed { job, retry_at: at, .. }] = &failed[..] else {
            panic!("{failed:?}")
        };
        assert_eq!((*job, *at), (ids[0], next));
        log.now = next;
        effects = again(&mut fencing, &log, next);
    }
}

#[test]
fn failed_failover_is_retried_once_the_node_is_confirmed_off() {
    let mut log = cluster();
    let mut fencing = Fencing::default();
    let off = NodeChange { powered: Some(false), ..NodeChange::from_role(NodeRole::Offline) };
    let mut manual = log.clone();
    change_node(&mut manual, 2, off);
    assert_eq!(
        poll_until_timeout(&mut Fencing::default(), &manual, &[3, 4]),
        [],
        "an operator took it offline"
    );
    let jobs = submitted_jobs(poll_until_timeout(&mut fencing, &log, &[3, 4]));
    let power_off = log.submit(jobs[0].clone());
    end_job(&mut log, power_off, JobStatus::Success);
    change_record(&mut log, FencingChange::Fence(Proof::PoweredOff));
    let failover = log.submit(without_dependencies(&jobs[1]));
    end_job(&mut log, failover, JobStatus::Error);
    let later = Timestamp(log.now.0 + 60_000_000);
    let again = submitted_jobs(fencing.step(&log.state, &ids(&[3, 4]), later));
    assert_eq!(summaries(&again), ["INSTANCE_FAILOVER(web1)"]);
    assert!(again[0].ops[0].common.depends.is_empty());
}

/// Removes the job's relative dependencies, which are only valid within one submission.
fn without_dependencies(job: &NewJob) -> NewJob {
    let mut job = job.clone();
    job.ops[0].common.depends.clear();
    job
}

#[test]
fn nothing_fails_over_to_a_node_in_maintenance() {
    let mut log = cluster();
    change_node(&mut log, 3, NodeChange::from_maintenance(true));
    assert_eq!(poll_until_timeout(&mut Fencing::default(), &log, &[3, 4]), []);
}

#[test]
fn a_controller_that_may_belong_to_another_machine_is_not_used() {
    let mut log = cluster();
    change_record(&mut log, FencingChange::Controller(Some(ControllerProblem::ReportsOff)));
    assert_eq!(poll_until_timeout(&mut Fencing::default(), &log, &[3, 4]), []);
}

#[test]
fn a_failure_in_an_earlier_incident_does_not_delay_fencing() {
    let mut log = cluster();
    let mut fencing = Fencing::default();
    let jobs = submitted_jobs(poll_until_timeout(&mut fencing, &log, &[3, 4]));
    let power_off = log.submit(jobs[0].clone());
    end_job(&mut log, power_off, JobStatus::Error);
    assert_eq!(fencing.step(&log.state, &ids(&[2, 3, 4]), log.now), []);
    submitted_jobs(poll_until_timeout(&mut fencing, &log, &[3, 4]));
}

fn arm_lease(log: &mut Log) -> Revision {
    change_record(log, FencingChange::Lease(LeaseChange::Offer(WatchdogTimeout::DEFAULT)));
    let id = log.state.revision;
    change_record(log, FencingChange::Lease(LeaseChange::Confirm(id)));
    id
}

fn accepts_expiry(mut state: crate::state::ClusterState, id: Revision) -> bool {
    let fence = FencingChange::Fence(Proof::LeaseExpired(id));
    state.change_fencing(node_id(2), &fence, Timestamp(0)).is_ok()
}

#[test]
fn the_expiry_of_a_released_lease_proves_nothing() {
    let mut log = cluster();
    let first = arm_lease(&mut log);
    change_record(&mut log, FencingChange::Lease(LeaseChange::Release));
    let second = arm_lease(&mut log);
    assert_eq!([first, second].map(|id| accepts_expiry(log.state.clone(), id)), [false, true]);
}

#[test]
fn a_lease_in_a_recovered_state_proves_nothing() {
    let mut log = cluster();
    let id = arm_lease(&mut log);
    let recovered = log.state.into_recovered(node_id(1), None, Revision(1_000), log.now);
    assert!(!accepts_expiry(recovered.expect("recovers"), id));
}
