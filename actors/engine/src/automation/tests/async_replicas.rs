//! Tests of when the rounds of replicas run, and of what a failover would lose.

use gantry_model::config::async_replica::{AsyncReplica, RecoveryPoint};
use gantry_model::config::backups::BackupId;
use gantry_model::config::{AdminState, Instance, Node};
use gantry_model::deltas::ConfigDelta;
use gantry_model::messages::Report;
use gantry_model::opcodes::{JobStatus, NewJob};
use gantry_model::rpc::report::{NodeInfo, ReportEvent};
use gantry_model::units::{Millis, Timestamp};
use gantry_wire::BootId;
use uuid::Uuid;

use crate::query::ObservedState;
use crate::state::JobFact;
use crate::state::tests::sample::{Log, instance, instance_id, node, node_id};

const SECOND: u64 = 1_000_000;

/// A cluster whose stopped instances on node 1 are replicated to node 2 every minute.
fn cluster(n_instances: u8) -> Log {
    let replica =
        AsyncReplica { node: node_id(2), interval: Millis(60_000), loss_max: None, disks: vec![] };
    let add = |number| {
        let async_replica = Some(Box::new(replica.clone()));
        let new = Instance { admin_state: AdminState::Down, async_replica, ..instance(number) };
        ConfigDelta::InstanceAdd(Box::new(new))
    };
    let mut log = Log::new();
    log.apply_config((1..=n_instances).map(add).collect());
    log
}

fn wait(log: &mut Log, seconds: u64) {
    log.now = Timestamp(log.now.0 + seconds * SECOND);
}

fn record_point(log: &mut Log) {
    let point = RecoveryPoint {
        at: log.now,
        disks: Vec::new(),
        checkpoint: BackupId(log.now.0),
        redo_bytes: 0,
        compared_at: log.now,
        stopped_in: None,
    };
    let instance = instance_id(1);
    log.apply_config(vec![ConfigDelta::RecoveryPoint { instance, point: Some(point) }]);
}

fn connected(numbers: &[u8]) -> ObservedState {
    let mut observed = ObservedState::default();
    for number in numbers {
        let full =
            ReportEvent::Full { info: NodeInfo::default(), guests: vec![], unreadable: vec![] };
        let (node, boot) = (node_id(*number), BootId(Uuid::nil()));
        observed.apply_report(Report { node, boot, first: 0, events: vec![full] });
    }
    observed
}

fn due(log: &Log) -> Vec<NewJob> {
    log.state.replication_effects(&connected(&[1, 2]), log.now).jobs
}

fn end_round(log: &mut Log, status: JobStatus) {
    let job = due(log).remove(0);
    let job = log.submit(job);
    log.apply_facts(job, vec![JobFact::OpEnded { op_idx: 0, status, result: None, fault: None }]);
}

#[test]
fn a_round_is_due_one_interval_after_the_last_point() {
    let mut log = cluster(1);
    assert_eq!(due(&log).len(), 1, "there is no point yet");
    record_point(&mut log);
    wait(&mut log, 59);
    assert!(due(&log).is_empty());
    wait(&mut log, 1);
    assert_eq!(due(&log).len(), 1);
}

#[test]
fn no_round_starts_while_one_of_its_nodes_is_silent() {
    let log = cluster(1);
    for number in [1, 2] {
        assert!(log.state.replication_effects(&connected(&[number]), log.now).jobs.is_empty());
    }
}

#[test]
fn a_node_takes_part_in_only_a_few_rounds_at_once() {
    let mut log = cluster(5);
    let jobs = due(&log);
    assert_eq!(jobs.len(), 3);
    for job in jobs {
        log.submit(job);
    }
    assert!(due(&log).is_empty());
}

#[test]
fn the_delay_after_a_failed_round_doubles() {
    let mut log = cluster(1);
    for delay in [10, 20, 40] {
        end_round(&mut log, JobStatus::Error);
        wait(&mut log, delay - 1);
        assert!(due(&log).is_empty(), "after {delay} seconds");
        wait(&mut log, 1);
    }
    assert_eq!(due(&log).len(), 1);
}

#[test]
fn only_a_successful_round_leaves_the_job_list() {
    let mut log = cluster(1);
    end_round(&mut log, JobStatus::Success);
    end_round(&mut log, JobStatus::Error);
    wait(&mut log, 10);
    let effects = log.state.replication_effects(&connected(&[1, 2]), log.now);
    let statuses = effects.to_archive.iter().map(|id| log.state.jobs[id].status());
    assert_eq!(Vec::from_iter(statuses), [JobStatus::Success]);
}

#[test]
fn a_late_replica_is_a_problem() {
    let mut log = cluster(1);
    record_point(&mut log);
    wait(&mut log, 179);
    assert!(log.state.replica_problems(log.now).is_empty());
    wait(&mut log, 2);
    assert_eq!(log.state.replica_problems(log.now).len(), 1);
}

#[test]
fn the_loss_stops_growing_when_the_node_is_marked_offline() {
    let mut log = cluster(1);
    let mtime = Timestamp(log.now.0 + 45 * SECOND);
    record_point(&mut log);
    let offline = Node { offline: true, mtime, ..node(1) };
    log.state.nodes.insert(node_id(1), offline.into());
    wait(&mut log, 600);
    let web1 = &log.state.instances[&instance_id(1)];
    assert_eq!(log.state.replica_loss(web1, log.now), Some(Millis(45_000)));
}
