//! Tests of guest transitions: only changes are recorded, and the cause depends on the prior state.

use gantry_model::config::AdminState;
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::ids::RunEpoch;
use gantry_model::rpc::report::GuestState;
use gantry_model::rpc::report::GuestState::{Paused, Running, Shutdown};
use gantry_model::transitions::{GuestEnd, GuestObservation, TransitionCause};
use gantry_model::units::Timestamp;

use super::sample::{Log, instance, instance_id, node_id};
use crate::state::{Applied, Command, HistoryEvent, TRANSITIONS_MAX};

fn with_instance(admin_state: AdminState) -> Log {
    let mut log = Log::new();
    let change = InstanceChange::AdminState(admin_state);
    log.apply_config(vec![
        ConfigDelta::InstanceAdd(Box::new(instance(1))),
        ConfigDelta::InstanceChange { instance: instance_id(1), expected: None, change },
    ]);
    log
}

fn observation(guest: Option<(GuestState, u64)>) -> GuestObservation {
    let guest = guest.map(|(state, epoch)| (state, RunEpoch(epoch)));
    let instance = instance_id(1);
    let node = node_id(1);
    GuestObservation {
        node_booted: Timestamp(0),
        instance,
        node,
        guest,
        end: None,
        at: Timestamp(77),
    }
}

/// A report that the guest has exited, either on request or unexpectedly.
fn exit_observation(is_ordered: bool) -> GuestObservation {
    GuestObservation { end: Some(GuestEnd { signal: Some(15), is_ordered }), ..observation(None) }
}

fn report(log: &mut Log, reports: Vec<GuestObservation>) -> Option<TransitionCause> {
    let before = log.state.last_transition(instance_id(1)).copied();
    let command = Command::Transitions { term: log.term(), seen: reports };
    assert_eq!(log.apply(command), Applied::Done);
    let after = log.state.last_transition(instance_id(1)).copied();
    after.filter(|after| before.as_ref() != Some(after)).map(|after| after.cause)
}

#[test]
fn guest_that_died_before_it_was_observed_is_recorded_as_died() {
    let mut log = with_instance(AdminState::Up);
    let change = InstanceChange::Start { epoch: RunEpoch(1), remember: true };
    let instance = instance_id(1);
    log.apply_config(vec![ConfigDelta::InstanceChange { instance, expected: None, change }]);
    let ended = || vec![exit_observation(false)];
    assert_eq!(report(&mut log, vec![observation(None)]), None, "it may be about to start");
    assert_eq!(report(&mut log, ended()), Some(TransitionCause::Died));
    assert_eq!(report(&mut log, ended()), None);
}

// covers: S63
#[test]
fn cause_depends_on_the_previous_state() {
    use TransitionCause::{
        Adopted, Died, Paused as WasPaused, Resumed, Started, Stopped, UserDown,
    };
    let timeline = [
        (None, None),
        (Some((Running, 1)), Some(Started)),
        (Some((Running, 1)), None),
        (Some((Paused, 1)), Some(WasPaused)),
        (Some((Running, 1)), Some(Resumed)),
        (None, Some(Died)),
        (None, None),
        (Some((Running, 1)), Some(Adopted)),
        (Some((Running, 2)), Some(Started)),
        (Some((Shutdown, 2)), Some(UserDown)),
        // The guest is gone now, but the cause remains the user's shutdown.
        (None, None),
        (Some((Running, 3)), Some(Started)),
    ];
    let mut log = with_instance(AdminState::Up);
    for (i, (guest, cause)) in timeline.into_iter().enumerate() {
        assert_eq!(report(&mut log, vec![observation(guest)]), cause, "{i}");
    }
    let mut log = with_instance(AdminState::Down);
    assert_eq!(report(&mut log, vec![observation(Some((Running, 1)))]), Some(Started));
    assert_eq!(report(&mut log, vec![observation(None)]), Some(Stopped));
}

#[test]
fn requested_exit_is_a_stop_even_if_the_instance_should_run() {
    let mut log = with_instance(AdminState::Up);
    for (was_ordered, cause) in [(true, TransitionCause::Stopped), (false, TransitionCause::Died)] {
        report(&mut log, vec![observation(Some((Running, 1)))]);
        assert_eq!(report(&mut log, vec![exit_observation(was_ordered)]), Some(cause));
    }
}

#[test]
fn every_transition_has_a_revision_and_a_history_record() {
    let mut log = with_instance(AdminState::Up);
    report(&mut log, vec![observation(Some((Running, 1)))]);
    let transition = *log.state.last_transition(instance_id(1)).expect("seen");
    assert_eq!(transition.revision, log.state.revision);
    assert_eq!(transition.since, Timestamp(77));
    let event = HistoryEvent::Guest { instance: instance_id(1), transition };
    assert_eq!(log.emitted.last().map(|emitted| &emitted.record.event), Some(&event));
    log.emitted.clear();
    report(&mut log, vec![observation(Some((Running, 1)))]);
    assert_eq!(log.emitted, [], "nothing changed");
}

#[test]
fn reports_from_other_nodes_or_about_unknown_instances_are_ignored() {
    let mut log = with_instance(AdminState::Up);
    let wrong_node = GuestObservation { node: node_id(2), ..observation(Some((Running, 1))) };
    let unknown_instance = GuestObservation {
        node_booted: Timestamp(0),
        instance: instance_id(9),
        ..observation(Some((Running, 1)))
    };
    assert_eq!(report(&mut log, vec![wrong_node, unknown_instance]), None);
    assert!(log.state.guests.is_empty());
    let many = vec![observation(None); TRANSITIONS_MAX + 1];
    log.assert_rejected(Command::Transitions { term: log.term(), seen: many });
}

#[test]
fn removing_an_instance_removes_its_transitions() {
    let mut log = with_instance(AdminState::Up);
    report(&mut log, vec![observation(Some((Running, 1)))]);
    log.apply_config(vec![ConfigDelta::InstanceRemove { instance: instance_id(1) }]);
    assert!(log.state.guests.is_empty());
}

#[test]
fn a_quick_restart_is_a_stop_and_a_start_however_it_is_reported() {
    use TransitionCause::{Started, Stopped};
    let next = observation(Some((Running, 2)));
    for reports in [
        vec![exit_observation(true), next],
        vec![GuestObservation { end: exit_observation(true).end, ..next }],
    ] {
        let mut log = with_instance(AdminState::Up);
        report(&mut log, vec![observation(Some((Running, 1)))]);
        let instance = instance_id(1);
        let change = InstanceChange::Start { epoch: RunEpoch(2), remember: true };
        log.apply_config(vec![ConfigDelta::InstanceChange { instance, expected: None, change }]);
        report(&mut log, reports);
        let causes: Vec<_> = log.state.guests[&instance].all().map(|event| event.cause).collect();
        assert_eq!(causes, [Started, Stopped, Started]);
    }
}

#[test]
fn a_guest_that_is_missing_after_a_boot_went_down_with_its_node() {
    let mut log = with_instance(AdminState::Up);
    report(&mut log, vec![observation(Some((Running, 1)))]);
    let missing = GuestObservation { node_booted: Timestamp(78), ..observation(None) };
    assert_eq!(report(&mut log, vec![missing]), Some(TransitionCause::NodeDown));
}

#[test]
fn a_guest_that_was_killed_on_request_keeps_its_signal() {
    let mut log = with_instance(AdminState::Down);
    report(&mut log, vec![observation(Some((Running, 1)))]);
    assert_eq!(report(&mut log, vec![exit_observation(true)]), Some(TransitionCause::Stopped));
    assert_eq!(log.state.guests[&instance_id(1)].last.signal, Some(15));
}

#[test]
fn a_guest_has_not_died_on_a_node_where_it_never_ran() {
    let mut log = with_instance(AdminState::Up);
    report(&mut log, vec![observation(Some((Running, 1)))]);
    let primary = node_id(2);
    let epoch = RunEpoch(2);
    let change = InstanceChange::Move { primary, secondary: None, epoch, stopped: false };
    let instance = instance_id(1);
    log.apply_config(vec![ConfigDelta::InstanceChange { instance, expected: None, change }]);
    let missing = GuestObservation { node: primary, ..observation(None) };
    assert_eq!(report(&mut log, vec![missing]), Some(TransitionCause::Reassigned));
}
