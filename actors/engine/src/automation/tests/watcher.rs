//! Tests of the watcher: which instances it restarts, when, and how often.

use std::collections::BTreeSet;

use gantry_model::config::{AdminState, DiskTemplate, Instance};
use gantry_model::deltas::{ClusterChange, ConfigDelta};
use gantry_model::fencing::{Absence, AbsenceKind, FencingChange};
use gantry_model::ids::{InstanceUuid, JobId, RunEpoch};
use gantry_model::jobs::Origin;
use gantry_model::opcodes::{InstanceCreate, InstanceShutdown, JobStatus, NewJob, OpRequest};
use gantry_model::rpc::report::GuestState;
use gantry_model::transitions::{GuestEnd, GuestObservation};
use gantry_model::units::{Millis, Timestamp};

use crate::automation::watcher::{ATTEMPTS_MAX, Watcher, WatcherEffect};
use crate::state::Command;
use crate::state::tests::sample::{Log, began, instance, instance_id, instance_name, node_id};

const SECOND: u64 = 1_000_000;

fn down() -> BTreeSet<InstanceUuid> {
    BTreeSet::from([instance_id(1)])
}

/// A cluster in which `web1` should run.
fn cluster() -> Log {
    let mut log = Log::new();
    let web1 = Instance { admin_state: AdminState::Up, ..instance(1) };
    log.apply_config(vec![ConfigDelta::InstanceAdd(Box::new(web1))]);
    log
}

fn wait(log: &mut Log, seconds: u64) {
    log.now = Timestamp(log.now.0 + seconds * SECOND);
}

/// The watcher's effects once `web1` has been down for longer than the grace period.
fn poll_after_grace_period(watcher: &mut Watcher, log: &mut Log) -> Vec<WatcherEffect> {
    assert_eq!(watcher.step(&log.state, &down(), log.now), [], "still in the grace period");
    wait(log, 5);
    watcher.step(&log.state, &down(), log.now)
}

fn start_job(effects: Vec<WatcherEffect>) -> Option<NewJob> {
    match <[WatcherEffect; 1]>::try_from(effects) {
        Ok([WatcherEffect::Start { instance, job }]) => {
            assert_eq!(instance, instance_name(1));
            Some(*job)
        }
        _ => None,
    }
}

fn end_job(log: &mut Log, job: JobId) {
    let status = JobStatus::Success;
    let ended = crate::state::JobFact::OpEnded { op_idx: 0, status, result: None, fault: None };
    log.apply_facts(job, vec![ended]);
}

/// Records that the guest ran and then exited unexpectedly.
fn crash_guest(log: &mut Log, epoch: u64) {
    for guest in [Some((GuestState::Running, RunEpoch(epoch))), None] {
        let instance = instance_id(1);
        let node = node_id(1);
        let end = guest.is_none().then_some(GuestEnd { signal: None, is_ordered: false });
        let seen =
            GuestObservation { node_booted: Timestamp(0), instance, node, guest, end, at: log.now };
        let term = log.state.term;
        log.apply(Command::Transitions { term, seen: vec![seen] });
    }
}

// covers: V64 V68 S176
#[test]
fn an_instance_that_stays_down_is_started_by_a_job() {
    let mut log = cluster();
    let mut watcher = Watcher::default();
    let job = start_job(poll_after_grace_period(&mut watcher, &mut log)).expect("it is started");
    assert_eq!(job.ops[0].op.summary(), "INSTANCE_STARTUP(web1)");
    assert_eq!(job.ops[0].common.reason[0].source, "gnt:watcher");
    let job = log.submit(job);
    wait(&mut log, 60);
    assert_eq!(watcher.step(&log.state, &down(), log.now), [], "its job has not ended");
    end_job(&mut log, job);
    assert_eq!(watcher.step(&log.state, &BTreeSet::new(), log.now), []);
}

#[test]
fn instance_with_an_unfinished_job_is_not_restarted() {
    let mut log = cluster();
    let stop = InstanceShutdown {
        instance_name: instance_name(1),
        timeout: Millis(1).into(),
        no_remember: false,
        force: false,
        ignore_offline_nodes: false,
        discard_memory: false,
    };
    log.submit(NewJob { ops: vec![OpRequest::from(stop)] });
    assert_eq!(poll_after_grace_period(&mut Watcher::default(), &mut log), []);
}

#[test]
fn instance_is_not_restarted_while_it_is_being_created() {
    let mut log = cluster();
    let create = InstanceCreate::new(instance_name(1), DiskTemplate::Diskless);
    let job = log.submit(NewJob { ops: vec![OpRequest::from(create)] });
    let while_queued = poll_after_grace_period(&mut Watcher::default(), &mut log);
    assert_eq!(while_queued.len(), 1, "anybody can submit a creation with a name that is taken");

    log.apply_facts(job, vec![began(0)]);

    assert_eq!(poll_after_grace_period(&mut Watcher::default(), &mut log), []);
}

// covers: V64
#[test]
fn crashing_instance_is_restarted_with_backoff_and_then_abandoned() {
    let mut log = cluster();
    let mut delays = Vec::new();
    let mut watcher = Watcher::default();
    for attempt in 1..=ATTEMPTS_MAX {
        let mut waited = 0;
        let job = loop {
            let job = start_job(watcher.step(&log.state, &down(), log.now));
            if let Some(job) = job {
                break job;
            }
            wait(&mut log, 5);
            waited += 5;
            assert!(waited < 3_600, "attempt {attempt}");
        };
        delays.push(waited);
        let job = log.submit(job);
        end_job(&mut log, job);
        crash_guest(&mut log, attempt as u64);
    }
    assert_eq!(delays, [5, 60, 120, 240, 480]);
    wait(&mut log, 7_200);
    let abandoned = WatcherEffect::Abandoned { instance: instance_name(1) };
    assert_eq!(watcher.step(&log.state, &down(), log.now), [abandoned]);
    assert_eq!(watcher.step(&log.state, &down(), log.now), [], "reported only once");
    // The guest has been up for a long time, so the earlier attempts no longer count.
    crash_guest(&mut log, 9);
    assert!(start_job(poll_after_grace_period(&mut Watcher::default(), &mut log)).is_some());
}

#[test]
fn orderly_reboots_of_the_node_do_not_count_as_crashes() {
    let mut log = cluster();
    let mut watcher = Watcher::default();
    for epoch in 1..=ATTEMPTS_MAX as u64 + 1 {
        wait(&mut log, 1);
        let boot = gantry_wire::BootId(Default::default());
        let absence = Absence { kind: AbsenceKind::Shutdown, boot, since: log.now };
        for change in [FencingChange::Announce(absence), FencingChange::Return(absence)] {
            log.apply_config(vec![ConfigDelta::Fencing { node: node_id(1), change }]);
            assert_eq!(watcher.step(&log.state, &BTreeSet::new(), log.now), []);
        }
        crash_guest(&mut log, epoch);
        let job = start_job(poll_after_grace_period(&mut watcher, &mut log)).expect("no delay");
        let job = log.submit(job);
        end_job(&mut log, job);
    }
    // A real crash is only the second attempt, even for a new master.
    crash_guest(&mut log, 9);
    assert_eq!(watcher.step(&log.state, &down(), log.now), []);
    wait(&mut log, 60);
    assert!(start_job(poll_after_grace_period(&mut Watcher::default(), &mut log)).is_some());
}

// covers: S175 S178 S180
#[test]
fn nothing_is_started_during_a_pause() {
    let mut log = cluster();
    let pause = |log: &mut Log, time: Millis| {
        let change = ClusterChange { watcher_pause: Some(time), ..ClusterChange::default() };
        log.apply_config(vec![ConfigDelta::ClusterChange { expected: None, change }]);
    };
    let until = Timestamp(log.now.0 + 100 * SECOND);
    pause(&mut log, Millis(100_000));
    assert_eq!(poll_after_grace_period(&mut Watcher::default(), &mut log), []);
    assert_eq!(log.state.watcher_pause(log.now), Some(until));
    pause(&mut log, Millis(0));
    assert_eq!(log.state.watcher_pause(log.now), None);
    assert!(start_job(poll_after_grace_period(&mut Watcher::default(), &mut log)).is_some());
}

#[test]
fn manual_start_resets_the_attempt_count() {
    let mut log = cluster();
    let mut job = start_job(poll_after_grace_period(&mut Watcher::default(), &mut log))
        .expect("it is started");
    for (epoch, is_counted) in [(1, true), (2, false)] {
        let id = log.submit(job.clone());
        end_job(&mut log, id);
        crash_guest(&mut log, epoch);
        let message = log.state.describe_restart_attempts(&instance(1));
        assert_eq!(message.is_some_and(|text| text.contains("1 of 5")), is_counted);
        job.ops[0].common.origin = Origin::Program;
    }
}
