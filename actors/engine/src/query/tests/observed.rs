//! Tests of the observed state: gaps, duplicate events and daemon restarts.

use std::collections::BTreeMap;

use gantry_model::ids::InstanceUuid;
use gantry_model::messages::{Report, ReportAck};
use gantry_model::rpc::report::{GuestReport, GuestState, NodeInfo, ReportEvent};
use gantry_model::rpc::size_limits::GUESTS_MAX;
use gantry_model::units::MiB;
use gantry_wire::BootId;
use proptest::collection::vec;
use proptest::prelude::*;

use super::fixture::{boot, guest, info};
use crate::observed::{ObservedNode, ObservedState};
use crate::state::tests::sample::{instance_id, node_id};

const CASES: u32 = 2_000;
const ACTIONS: usize = 60;

fn full(guests: Vec<GuestReport>) -> ReportEvent {
    ReportEvent::Full { info: info(1), guests, unreadable: Vec::new() }
}

fn running(number: u8) -> ReportEvent {
    ReportEvent::Guest(guest(number, GuestState::Running))
}

fn report(observed: &mut ObservedState, first: u64, events: Vec<ReportEvent>) -> ReportAck {
    observed.apply_report(Report { node: node_id(1), boot: boot(1), first, events })
}

fn guests(observed: &ObservedState) -> Vec<InstanceUuid> {
    observed.node(node_id(1)).expect("known").guests.keys().copied().collect()
}

#[test]
fn an_unknown_node_is_asked_for_a_full_report() {
    let mut observed = ObservedState::default();
    assert_eq!(report(&mut observed, 0, vec![running(1)]), ReportAck::Full);
    assert_eq!(report(&mut observed, 0, Vec::new()), ReportAck::Full);
    assert_eq!(observed, ObservedState::default());
    let ack = report(&mut observed, 0, vec![full(vec![]), running(1)]);
    assert_eq!(ack, ReportAck::Next(2));
    assert_eq!(guests(&observed), [instance_id(1)]);
}

#[test]
fn events_after_a_gap_are_ignored_and_the_gap_is_requested() {
    let mut observed = ObservedState::default();
    report(&mut observed, 0, vec![full(vec![])]);
    assert_eq!(report(&mut observed, 2, vec![running(2)]), ReportAck::Next(1));
    assert!(guests(&observed).is_empty());
    assert_eq!(report(&mut observed, 1, vec![running(1), running(2)]), ReportAck::Next(3));
    assert_eq!(guests(&observed).len(), 2);
}

#[test]
fn changes_of_guest_memory_are_applied_only_to_the_measurement_that_they_follow() {
    let measured = |n_guests: u8| {
        let guests = (1..=n_guests).map(|number| (instance_id(number), MiB(4)));
        NodeInfo { memory_guests: guests.collect(), ..info(1) }
    };
    let reduced = |n_before: u8, n_guests: u8| {
        let mut sent = measured(n_guests);
        sent.reduce_memory_guests(&measured(n_before).memory_guests);
        ReportEvent::Info(sent)
    };
    let mut observed = ObservedState::default();
    let events = vec![full(vec![]), reduced(0, 5), reduced(5, 6)];
    assert_eq!(report(&mut observed, 0, events), ReportAck::Next(3));
    assert_eq!(report(&mut observed, 2, vec![reduced(5, 6)]), ReportAck::Next(3));
    assert_eq!(report(&mut observed, 3, vec![reduced(7, 8)]), ReportAck::Full);
    assert_eq!(observed.node(node_id(1)).expect("known").info, measured(6));
}

#[test]
fn duplicate_events_change_nothing() {
    let mut observed = ObservedState::default();
    let gone = || ReportEvent::Gone { instance: instance_id(1), signal: None };
    report(&mut observed, 0, vec![full(vec![]), running(1), gone()]);
    let before = observed.clone();
    assert_eq!(report(&mut observed, 0, vec![full(vec![]), running(1)]), ReportAck::Next(3));
    assert_eq!(report(&mut observed, 1, vec![running(1)]), ReportAck::Next(3));
    assert_eq!(observed, before);
}

#[test]
fn a_full_report_replaces_the_previous_state() {
    let mut observed = ObservedState::default();
    report(&mut observed, 0, vec![full(vec![guest(1, GuestState::Running)])]);
    let full_report = full(vec![guest(2, GuestState::Running)]);
    assert_eq!(report(&mut observed, 5, vec![full_report]), ReportAck::Next(6));
    assert_eq!(guests(&observed), [instance_id(2)]);
    assert!(observed.guest_locations(instance_id(1)).is_empty());
}

#[test]
fn a_restarted_daemon_is_asked_for_a_full_report() {
    let mut observed = ObservedState::default();
    report(&mut observed, 0, vec![full(vec![guest(1, GuestState::Running)])]);
    let after_restart = |first, events| Report { node: node_id(1), boot: boot(2), first, events };
    assert_eq!(observed.apply_report(after_restart(0, vec![running(2)])), ReportAck::Full);
    assert_eq!(guests(&observed), [instance_id(1)], "applied without a full report");
    assert_eq!(observed.apply_report(after_restart(1, vec![full(vec![])])), ReportAck::Next(2));
    assert!(guests(&observed).is_empty());
    assert_eq!(report(&mut observed, 1, vec![running(3)]), ReportAck::Full, "from the old run");
}

#[test]
fn a_disconnected_node_is_stale_until_it_reports_again() {
    let mut observed = ObservedState::default();
    report(&mut observed, 0, vec![full(vec![guest(1, GuestState::Running)])]);
    observed.mark_disconnected(node_id(1));
    assert!(!observed.node(node_id(1)).expect("known").connected);
    assert_eq!(guests(&observed), [instance_id(1)]);
    assert_eq!(report(&mut observed, 1, Vec::new()), ReportAck::Next(1));
    assert!(observed.node(node_id(1)).expect("known").connected);
    observed.mark_disconnected(node_id(2));
}

#[test]
fn a_guest_is_located_on_every_node_that_reports_it() {
    let mut observed = ObservedState::default();
    for node in [1, 2] {
        let events = vec![full(vec![]), running(1), running(1)];
        observed.apply_report(Report { node: node_id(node), boot: boot(node), first: 0, events });
    }
    assert_eq!(observed.guest_locations(instance_id(1)), [node_id(1), node_id(2)]);
    report(&mut observed, 3, vec![ReportEvent::Gone { instance: instance_id(1), signal: None }]);
    assert_eq!(observed.guest_locations(instance_id(1)), [node_id(2)]);
    observed.forget(node_id(2));
    assert!(observed.guest_locations(instance_id(1)).is_empty());
    assert!(observed.node(node_id(2)).is_none());
}

/// A simulated node daemon. It numbers its events, sends them from the position that the leader
/// asks for, and sends a full report on request.
#[derive(Clone, Debug)]
struct Daemon {
    boot: u8,
    info: NodeInfo,
    guests: BTreeMap<InstanceUuid, GuestReport>,
    events: Vec<ReportEvent>,
    next_to_send: usize,
}

impl Daemon {
    fn new() -> Self {
        let mut daemon = Self {
            boot: 1,
            info: info(1),
            guests: BTreeMap::new(),
            events: Vec::new(),
            next_to_send: 0,
        };
        daemon.push_full_report();
        daemon
    }

    fn boot(&self) -> BootId {
        boot(self.boot)
    }

    fn push_full_report(&mut self) {
        let guests = self.guests.values().cloned().collect();
        self.events.push(ReportEvent::Full {
            info: self.info.clone(),
            guests,
            unreadable: Vec::new(),
        });
    }

    fn restart(&mut self) {
        self.boot += 1;
        self.events.clear();
        self.next_to_send = 0;
        self.push_full_report();
    }

    fn change(&mut self, number: u8, change: u8) {
        let event = match change {
            0 => {
                self.guests.remove(&instance_id(number));
                ReportEvent::Gone { instance: instance_id(number), signal: None }
            }
            1 => {
                self.info = info(u64::from(number) + 10);
                ReportEvent::Info(self.info.clone())
            }
            other => {
                let state = if other == 2 { GuestState::Running } else { GuestState::Shutdown };
                self.guests.insert(instance_id(number), guest(number, state));
                ReportEvent::Guest(guest(number, state))
            }
        };
        self.events.push(event);
    }

    /// Returns a report with at most `n_max` events, starting at the requested position.
    fn report(&self, n_max: usize) -> Report {
        let first = self.next_to_send.min(self.events.len());
        let events = self.events[first..].iter().take(n_max).cloned().collect();
        Report { node: node_id(1), boot: self.boot(), first: first as u64, events }
    }

    fn handle_ack(&mut self, ack: &ReportAck) {
        match ack {
            ReportAck::Next(next) => self.next_to_send = usize::try_from(*next).expect("small"),
            ReportAck::Full => {
                self.next_to_send = self.events.len();
                self.push_full_report();
            }
            ReportAck::NotAMember => panic!("the observed state does not check membership"),
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Change(u8, u8),
    Restart,
    Disconnect,
    /// The daemon sends up to this many events.
    Send(usize),
    /// A sent report arrives, possibly again. The flag says whether its acknowledgement arrives.
    Arrive(prop::sample::Index, bool),
}

fn any_action() -> impl Strategy<Value = Action> {
    prop_oneof![
        6 => (1..4_u8, 0..4_u8).prop_map(|(number, change)| Action::Change(number, change)),
        1 => Just(Action::Restart),
        1 => Just(Action::Disconnect),
        5 => (0..4_usize).prop_map(Action::Send),
        8 => (any::<prop::sample::Index>(), any::<bool>())
            .prop_map(|(index, answered)| Action::Arrive(index, answered)),
    ]
}

/// Failing cases are turned into regular tests instead of being stored in regression files.
fn config() -> ProptestConfig {
    ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(CASES) }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn the_observed_state_converges_despite_lost_repeated_and_late_reports(
        actions in vec(any_action(), 0..ACTIONS),
    ) {
        let mut daemon = Daemon::new();
        let mut observed = ObservedState::default();
        let mut sent: Vec<Report> = Vec::new();
        for action in actions {
            match action {
                Action::Change(number, change) => daemon.change(number, change),
                Action::Restart => daemon.restart(),
                Action::Disconnect => observed.mark_disconnected(node_id(1)),
                Action::Send(n_max) => sent.push(daemon.report(n_max)),
                Action::Arrive(index, answered) if !sent.is_empty() => {
                    let report = index.get(&sent).clone();
                    let is_current = report.boot == daemon.boot();
                    let ack = observed.apply_report(report);
                    // An acknowledgement for a previous run of the daemon is lost.
                    if answered && is_current {
                        daemon.handle_ack(&ack);
                    }
                }
                Action::Arrive(..) => {}
            }
        }
        // Nothing is lost from here on, so a few reports must be enough.
        for _ in 0..4 {
            let ack = observed.apply_report(daemon.report(usize::MAX));
            daemon.handle_ack(&ack);
        }
        prop_assert_eq!(daemon.next_to_send, daemon.events.len(), "never up to date");
        let expected = ObservedNode {
            boot: daemon.boot(),
            next_seq: daemon.events.len() as u64,
            connected: true,
            info: daemon.info.clone(),
            guests: daemon.guests.clone(),
            unreadable: BTreeMap::new(),
        };
        prop_assert_eq!(observed.node(node_id(1)), Some(&expected));
        for number in 1..4 {
            let instance = instance_id(number);
            let seen = daemon.guests.contains_key(&instance);
            prop_assert_eq!(observed.guest_locations(instance).len(), usize::from(seen));
        }
    }
}

#[test]
fn a_malicious_node_cannot_exhaust_the_masters_memory() {
    let invented = |number: usize| GuestReport {
        instance: InstanceUuid(uuid::Uuid::from_u128(number as u128)),
        accelerator: if number == 0 { "x".repeat(1 << 20) } else { String::new() },
        ..guest(1, GuestState::Running)
    };
    let mut observed = ObservedState::default();
    report(&mut observed, 0, vec![full((0..GUESTS_MAX).map(invented).collect())]);
    let one_more = ReportEvent::Guest(invented(GUESTS_MAX));
    let settings = Some(serde_json::from_str(r#"{"guest": "vcpus=1"}"#).expect("settings"));
    let changed = ReportEvent::Guest(GuestReport { memory: MiB(7), settings, ..invented(1) });
    assert_eq!(report(&mut observed, 1, vec![one_more, changed]), ReportAck::Next(3));
    let known = &observed.node(node_id(1)).expect("known").guests;
    assert_eq!(known.len(), GUESTS_MAX);
    assert_eq!(known[&invented(1).instance].memory, MiB(7));
    assert_eq!(known[&invented(1).instance].settings, None);
    assert!(known[&invented(0).instance].accelerator.len() < 4096);
}
