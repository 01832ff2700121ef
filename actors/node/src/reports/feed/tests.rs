//! Tests of the feed: each event in each phase, and convergence over an unreliable network.

use std::collections::BTreeMap;
use std::time::Duration;

use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::messages::ReportAck;
use gantry_model::names::InstanceName;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::report::{GuestReport, GuestState, NodeInfo, ReportEvent, UnreadableGuest};
use gantry_model::units::MiB;
use proptest::prelude::*;

use super::*;

fn info(memory_free: u64) -> NodeInfo {
    NodeInfo { memory_free: MiB(memory_free), ..NodeInfo::default() }
}

fn guest(number: u8, epoch: u64) -> GuestReport {
    GuestReport {
        instance: instance(number),
        name: InstanceName::new(&format!("web{number}")).expect("valid"),
        hypervisor: HypervisorKind::Fake,
        state: GuestState::Running,
        epoch: RunEpoch(epoch),
        memory: MiB(128 + epoch),
        vcpus: 1,
        pid: None,
        accelerator: String::new(),
        ends_on_reset: false,
        settings: None,
    }
}

fn instance(number: u8) -> InstanceUuid {
    InstanceUuid(uuid::Uuid::from_u128(u128::from(number)))
}

fn gone(number: u8) -> ReportEvent {
    ReportEvent::Gone { instance: instance(number), signal: None }
}

fn unreadable(number: u8) -> UnreadableGuest {
    UnreadableGuest {
        instance: instance(number),
        hypervisor: HypervisorKind::Fake,
        reason: "its record cannot be read".into(),
    }
}

fn listed_event(guests: Vec<GuestReport>, unreadable: Vec<UnreadableGuest>) -> FeedEvent {
    FeedEvent::Listed { guests, unreadable }
}

/// The only report among the effects.
fn expect_report(effects: &[FeedEffect]) -> (u64, u64, &[ReportEvent]) {
    match effects {
        [FeedEffect::Send { attempt, first, events }] => (*attempt, *first, events),
        other => panic!("expected one report: {other:?}"),
    }
}

fn expect_wait(effects: &[FeedEffect]) -> (u64, Duration) {
    match effects {
        [FeedEffect::Wake { timer, after }] => (*timer, *after),
        other => panic!("expected a wait: {other:?}"),
    }
}

fn ack_event(attempt: u64, next: u64) -> FeedEvent {
    FeedEvent::Answered { attempt, ack: ReportAck::Next(next) }
}

/// A feed whose first full report was acknowledged.
fn acknowledged_feed() -> FeedState {
    let mut feed = FeedState::new(info(1), vec![guest(1, 1)], vec![], 0);
    let effects = feed.step(FeedEvent::Reconnected);
    let (attempt, ..) = expect_report(&effects);
    assert!(feed.step(ack_event(attempt, 1)).is_empty());
    feed
}

#[test]
fn a_new_master_does_not_wait_for_the_answer_of_the_old_one() {
    let mut feed = FeedState::new(info(1), Vec::new(), Vec::new(), 0);
    assert_eq!(expect_report(&feed.step(FeedEvent::Reconnected)).0, 1);
    let effects = feed.step(FeedEvent::NewMaster);
    assert!(matches!(expect_report(&effects), (2, _, [ReportEvent::Full { .. }])), "{effects:?}");
}

#[test]
fn the_first_report_is_full_and_has_number_zero() {
    let mut feed = FeedState::new(info(1), vec![guest(1, 1)], vec![], 0);
    let effects = feed.step(FeedEvent::Info(info(2)));
    let full = ReportEvent::Full { info: info(2), guests: vec![guest(1, 1)], unreadable: vec![] };
    assert_eq!(expect_report(&effects), (1, 0, &[full][..]));
}

#[test]
fn one_report_is_in_flight_at_a_time_and_later_events_are_batched() {
    let mut feed = acknowledged_feed();
    let first = feed.step(FeedEvent::Guest(guest(2, 1)));
    assert_eq!(expect_report(&first), (2, 1, &[ReportEvent::Guest(guest(2, 1))][..]));
    assert!(feed.step(FeedEvent::Gone(instance(1), None)).is_empty());
    assert!(feed.step(FeedEvent::Guest(guest(3, 1))).is_empty());
    let rest = feed.step(ack_event(2, 2));
    let events = [gone(1), ReportEvent::Guest(guest(3, 1))];
    assert_eq!(expect_report(&rest), (3, 2, &events[..]));
}

/// A measurement of the guests with these numbers.
fn info_with_guests(numbers: std::ops::Range<u8>) -> NodeInfo {
    let memory_guests = numbers.map(|number| (instance(number), MiB(4))).collect();
    NodeInfo { memory_guests, ..info(1) }
}

#[test]
fn a_measurement_carries_the_changes_since_the_last_one_that_was_sent() {
    let mut feed = FeedState::new(info_with_guests(0..100), vec![], vec![], 0);
    let (attempt, ..) = expect_report(&feed.step(FeedEvent::Reconnected));
    // The second one replaces the first, which waits for the answer to the full report.
    feed.step(FeedEvent::Info(info_with_guests(0..101)));
    feed.step(FeedEvent::Info(info_with_guests(1..101)));
    let effects = feed.step(ack_event(attempt, 1));
    let [ReportEvent::Info(sent)] = expect_report(&effects).2 else { panic!("{effects:?}") };
    assert!(sent.memory_guests.is_empty());
    assert_eq!(sent.memory_changes.as_ref().map(|changes| changes.entries.len()), Some(2));
    let mut received = sent.clone();
    assert!(received.restore_memory_guests(&info_with_guests(0..100).memory_guests));
    assert_eq!(received, info_with_guests(1..101));
}

#[test]
fn a_new_master_gets_the_memory_of_all_guests() {
    let mut feed = acknowledged_feed();
    feed.step(FeedEvent::Info(info_with_guests(0..100)));
    feed.step(FeedEvent::Info(info_with_guests(0..101)));
    let effects = feed.step(FeedEvent::NewMaster);
    let [ReportEvent::Full { info: sent, .. }] = expect_report(&effects).2 else {
        panic!("{effects:?}")
    };
    assert_eq!(*sent, info_with_guests(0..101));
}

#[test]
fn unchanged_state_is_not_reported_again() {
    let mut feed = acknowledged_feed();
    assert!(feed.step(FeedEvent::Guest(guest(1, 1))).is_empty());
    assert!(feed.step(FeedEvent::Gone(instance(9), None)).is_empty());
    assert!(feed.step(listed_event(vec![guest(1, 1)], vec![])).is_empty());
}

#[test]
fn a_listing_is_reported_as_a_difference() {
    let mut feed = acknowledged_feed();
    let effects = feed.step(listed_event(vec![guest(2, 1)], vec![]));
    let events = [gone(1), ReportEvent::Guest(guest(2, 1))];
    assert_eq!(expect_report(&effects).2, events);
}

#[test]
fn an_unreadable_guest_is_kept_and_named_in_one_full_report() {
    let full = |unreadable: Vec<UnreadableGuest>| ReportEvent::Full {
        info: info(1),
        guests: vec![guest(1, 1)],
        unreadable,
    };
    let mut feed = acknowledged_feed();
    let effects = feed.step(listed_event(vec![], vec![unreadable(1)]));
    assert_eq!(expect_report(&effects), (2, 1, &[full(vec![unreadable(1)])][..]));
    assert!(feed.step(ack_event(2, 2)).is_empty());
    assert!(feed.step(FeedEvent::Unreadable(unreadable(1))).is_empty(), "that is known");
    assert!(feed.step(listed_event(vec![], vec![unreadable(1)])).is_empty(), "that is known");
    let effects = feed.step(FeedEvent::Guest(guest(1, 1)));
    assert_eq!(expect_report(&effects).2, [full(vec![])], "it can be read again");
}

#[test]
fn a_failed_report_is_sent_again_unchanged_after_a_growing_wait() {
    let mut feed = acknowledged_feed();
    let mut effects = feed.step(FeedEvent::Guest(guest(2, 1)));
    let mut last = Duration::ZERO;
    for _ in 0..10 {
        let (attempt, first, events) = expect_report(&effects);
        assert_eq!((first, events), (1, &[ReportEvent::Guest(guest(2, 1))][..]));
        let failed = feed.step(FeedEvent::Failed { attempt });
        let (timer, after) = expect_wait(&failed);
        assert!(after >= last && after <= BACKOFF_MAX, "{after:?} after {last:?}");
        last = after;
        effects = feed.step(FeedEvent::TimerFired { timer });
    }
    assert_eq!(last, BACKOFF_MAX);
}

#[test]
fn answers_to_older_attempts_and_old_timers_are_ignored() {
    let mut feed = acknowledged_feed();
    feed.step(FeedEvent::Guest(guest(2, 1)));
    assert!(feed.step(ack_event(1, 2)).is_empty());
    assert!(feed.step(FeedEvent::Failed { attempt: 1 }).is_empty());
    assert!(feed.step(FeedEvent::TimerFired { timer: 77 }).is_empty());
    let effects = feed.step(FeedEvent::Failed { attempt: 2 });
    let (timer, _) = expect_wait(&effects);
    assert!(feed.step(ack_event(2, 2)).is_empty());
    assert!(feed.step(FeedEvent::TimerFired { timer: timer - 1 }).is_empty());
    assert_eq!(expect_report(&feed.step(FeedEvent::TimerFired { timer })).1, 1);
}

#[test]
fn a_leader_without_observed_state_gets_a_full_report() {
    let mut feed = acknowledged_feed();
    feed.step(FeedEvent::Guest(guest(2, 1)));
    let effects = feed.step(FeedEvent::Answered { attempt: 2, ack: ReportAck::Full });
    let guests = vec![guest(1, 1), guest(2, 1)];
    let full = ReportEvent::Full { info: info(1), guests, unreadable: vec![] };
    assert_eq!(expect_report(&effects), (3, 2, &[full][..]));
}

#[test]
fn a_leader_that_asks_for_dropped_or_unsent_events_gets_a_full_report() {
    for wanted in [0, 3] {
        let mut feed = acknowledged_feed();
        feed.step(FeedEvent::Guest(guest(2, 1)));
        let effects = feed.step(ack_event(2, wanted));
        assert!(matches!(expect_report(&effects).2, [ReportEvent::Full { .. }]), "{wanted}");
    }
}

#[test]
fn a_leader_that_accepts_nothing_is_not_flooded() {
    let mut feed = acknowledged_feed();
    feed.step(FeedEvent::Guest(guest(2, 1)));
    assert_eq!(expect_wait(&feed.step(ack_event(2, 1))).1, BACKOFF_FIRST);
    let mut feed = FeedState::new(info(1), vec![], vec![], 0);
    feed.step(FeedEvent::Reconnected);
    let effects = feed.step(FeedEvent::Answered { attempt: 1, ack: ReportAck::Full });
    assert_eq!(expect_wait(&effects).1, BACKOFF_FIRST);
}

#[test]
fn a_node_that_is_not_a_member_waits_before_retrying() {
    let mut feed = acknowledged_feed();
    feed.step(FeedEvent::Guest(guest(2, 1)));
    let effects = feed.step(FeedEvent::Answered { attempt: 2, ack: ReportAck::NotAMember });
    let (timer, after) = expect_wait(&effects);
    assert_eq!(after, NOT_A_MEMBER_DELAY);
    assert!(feed.step(FeedEvent::Info(info(3))).is_empty());
    let effects = feed.step(FeedEvent::TimerFired { timer });
    assert!(matches!(expect_report(&effects).2, [ReportEvent::Full { .. }]));
}

#[test]
fn a_reconnect_ends_a_wait_with_a_full_report() {
    let mut feed = acknowledged_feed();
    feed.step(FeedEvent::Guest(guest(2, 1)));
    let effects = feed.step(FeedEvent::Failed { attempt: 2 });
    let (timer, _) = expect_wait(&effects);
    let effects = feed.step(FeedEvent::Reconnected);
    assert!(matches!(expect_report(&effects).2, [ReportEvent::Full { .. }]));
    assert!(feed.step(FeedEvent::TimerFired { timer }).is_empty());
}

#[test]
fn measurements_without_a_leader_do_not_pile_up() {
    let mut feed = acknowledged_feed();
    feed.step(FeedEvent::Guest(guest(2, 1)));
    let effects = feed.step(FeedEvent::Failed { attempt: 2 });
    let (timer, _) = expect_wait(&effects);
    for memory_free in 0..1_000 {
        assert!(feed.step(FeedEvent::Info(info(memory_free))).is_empty());
    }
    let effects = feed.step(FeedEvent::TimerFired { timer });
    let events = [ReportEvent::Guest(guest(2, 1)), ReportEvent::Info(info(999))];
    assert_eq!(expect_report(&effects).2, events);
}

#[test]
fn a_sent_event_never_changes_under_its_number() {
    let mut feed = acknowledged_feed();
    let effects = feed.step(FeedEvent::Info(info(5)));
    assert_eq!(expect_report(&effects), (2, 1, &[ReportEvent::Info(info(5))][..]));
    assert!(feed.step(FeedEvent::Info(info(6))).is_empty());
    let effects = feed.step(FeedEvent::Failed { attempt: 2 });
    let (timer, _) = expect_wait(&effects);
    let effects = feed.step(FeedEvent::TimerFired { timer });
    let events = [ReportEvent::Info(info(5)), ReportEvent::Info(info(6))];
    assert_eq!(expect_report(&effects), (3, 1, &events[..]));
}

#[test]
fn an_overflow_becomes_a_full_report() {
    let mut feed = acknowledged_feed();
    feed.step(FeedEvent::Guest(guest(2, 1)));
    for epoch in 0..QUEUE_EVENTS_MAX as u64 + 5 {
        assert!(feed.step(FeedEvent::Guest(guest(3, epoch))).is_empty());
    }
    let effects = feed.step(ack_event(2, 2));
    assert!(
        matches!(expect_report(&effects).2, [ReportEvent::Full { guests, .. }] if guests.len() == 3)
    );
}

#[test]
fn a_burst_is_sent_in_batches() {
    let mut feed = acknowledged_feed();
    feed.step(FeedEvent::Guest(guest(2, 1)));
    for epoch in 0..BATCH_EVENTS_MAX as u64 + 5 {
        feed.step(FeedEvent::Guest(guest(3, epoch)));
    }
    let effects = feed.step(ack_event(2, 2));
    assert_eq!(expect_report(&effects).2.len(), BATCH_EVENTS_MAX);
    let effects = feed.step(ack_event(3, 2 + BATCH_EVENTS_MAX as u64));
    assert_eq!(expect_report(&effects).2.len(), 5);
}

/// A model of the cluster actor. It applies events in order, once each, and asks for missing ones.
#[derive(Debug, Default)]
struct Leader {
    observed: Option<(NodeInfo, BTreeMap<InstanceUuid, GuestReport>)>,
    unreadable: Vec<UnreadableGuest>,
    next: u64,
}

impl Leader {
    fn receive(&mut self, first: u64, events: &[ReportEvent]) -> ReportAck {
        for (number, event) in (first..).zip(events) {
            if self.observed.is_some() && number < self.next {
                continue;
            }
            match (event, &mut self.observed) {
                (ReportEvent::Full { info, guests, unreadable }, _) => {
                    self.unreadable = unreadable.clone();
                    let guests =
                        guests.iter().map(|guest| (guest.instance, guest.clone())).collect();
                    self.observed = Some((info.clone(), guests));
                }
                (_, None) => return ReportAck::Full,
                (_, Some(_)) if number > self.next => break,
                (ReportEvent::Info(measured), Some((info, _))) => *info = measured.clone(),
                (ReportEvent::Guest(report), Some((_, guests))) => {
                    guests.insert(report.instance, report.clone());
                }
                (ReportEvent::Gone { instance, .. }, Some((_, guests))) => {
                    guests.remove(instance);
                }
            }
            self.next = number + 1;
        }
        ReportAck::Next(self.next)
    }
}

/// An event of the node, the network or the leader.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "the test queues only a few events")]
enum SimEvent {
    Feed(FeedEvent),
    /// The n-th report in flight arrives.
    Deliver(usize),
    /// The n-th report in flight is lost.
    LoseReport(usize),
    /// The n-th answer in flight arrives.
    Answer(usize),
    /// The current attempt times out. Messages in flight may still arrive.
    Timeout,
    /// The current timer fires.
    Wake,
    /// A new leader takes over, without observed state.
    NewLeader,
    /// The node's actor restarts. Its earlier reports may still arrive, but their answers are lost.
    Restart,
}

fn sim_event_strategy() -> impl Strategy<Value = SimEvent> {
    prop_oneof![
        (0_u64..5).prop_map(|free| SimEvent::Feed(FeedEvent::Info(info(free)))),
        (0_u8..4, 0_u64..3)
            .prop_map(|(n, epoch)| SimEvent::Feed(FeedEvent::Guest(guest(n, epoch)))),
        (0_u8..4).prop_map(|n| {
            let ended = GuestReport { state: GuestState::Shutdown, ..guest(n, 1) };
            SimEvent::Feed(FeedEvent::Guest(ended))
        }),
        (0_u8..4).prop_map(|n| SimEvent::Feed(FeedEvent::Gone(instance(n), None))),
        proptest::collection::btree_set(0_u8..4, 0..4).prop_map(|set| {
            // Guests 0 and 1 are readable, 2 is not, and 3 is unreadable but has a known state.
            let guests = set.iter().filter(|n| **n != 2).map(|n| guest(*n, 0)).collect();
            let unreadable_guests =
                set.iter().filter(|n| **n > 1).map(|n| unreadable(*n)).collect();
            SimEvent::Feed(listed_event(guests, unreadable_guests))
        }),
        (0_u8..4).prop_map(|n| SimEvent::Feed(FeedEvent::Unreadable(unreadable(n)))),
        Just(SimEvent::Feed(FeedEvent::Reconnected)),
        any::<usize>().prop_map(SimEvent::Deliver),
        any::<usize>().prop_map(SimEvent::Deliver),
        any::<usize>().prop_map(SimEvent::LoseReport),
        any::<usize>().prop_map(SimEvent::Answer),
        any::<usize>().prop_map(SimEvent::Answer),
        Just(SimEvent::Timeout),
        Just(SimEvent::Wake),
        Just(SimEvent::NewLeader),
        Just(SimEvent::Restart),
    ]
}

/// The feed, a leader, and a network that loses, delays and reorders messages in both directions.
struct Simulation {
    feed: FeedState,
    leader: Leader,
    /// Counts the restarts of the actor.
    run: u64,
    /// The reports in flight: run, attempt, number of the first event, and events.
    reports: Vec<(u64, u64, u64, Vec<ReportEvent>)>,
    answers: Vec<(u64, ReportAck)>,
    attempt: u64,
    timer: u64,
}

impl Simulation {
    fn new() -> Self {
        let mut simulation = Self {
            feed: FeedState::new(info(0), vec![], vec![], 0),
            leader: Leader::default(),
            run: 0,
            reports: Vec::new(),
            answers: Vec::new(),
            attempt: 0,
            timer: 0,
        };
        simulation.feed(FeedEvent::Reconnected);
        simulation
    }

    fn feed(&mut self, event: FeedEvent) {
        for effect in self.feed.step(event) {
            match effect {
                FeedEffect::Send { attempt, first, events } => {
                    assert!(!events.is_empty() && events.len() <= BATCH_EVENTS_MAX);
                    self.attempt = attempt;
                    self.reports.push((self.run, attempt, first, events));
                }
                FeedEffect::Wake { timer, .. } => self.timer = timer,
            }
        }
    }

    fn apply(&mut self, sim_event: SimEvent) {
        match sim_event {
            SimEvent::Feed(event) => self.feed(event),
            SimEvent::Deliver(n) if !self.reports.is_empty() => {
                let n = n % self.reports.len();
                let (run, attempt, first, events) = self.reports.remove(n);
                let ack = self.leader.receive(first, &events);
                if run == self.run {
                    self.answers.push((attempt, ack));
                }
            }
            SimEvent::LoseReport(n) if !self.reports.is_empty() => {
                let n = n % self.reports.len();
                self.reports.remove(n);
            }
            SimEvent::Answer(n) if !self.answers.is_empty() => {
                let n = n % self.answers.len();
                let (attempt, ack) = self.answers.remove(n);
                self.feed(FeedEvent::Answered { attempt, ack });
            }
            SimEvent::Timeout => self.feed(FeedEvent::Failed { attempt: self.attempt }),
            SimEvent::Wake => self.feed(FeedEvent::TimerFired { timer: self.timer }),
            SimEvent::NewLeader => self.leader = Leader::default(),
            SimEvent::Restart => {
                let guests = self.feed.guests().cloned().collect();
                let unreadable = self.feed.unreadable().values().cloned().collect();
                let info = self.feed.info().clone();
                let first = self.feed.next_event_number();
                self.feed = FeedState::new(info, guests, unreadable, first);
                self.run += 1;
                self.answers.clear();
                self.feed(FeedEvent::Reconnected);
            }
            SimEvent::Deliver(_) | SimEvent::LoseReport(_) | SimEvent::Answer(_) => {}
        }
    }

    /// Heals the network: within a bounded time, every message in flight arrives or times out.
    fn heal(&mut self) {
        self.feed(FeedEvent::Info(info(42)));
        for _ in 0..100 {
            while !self.reports.is_empty() {
                self.apply(SimEvent::Deliver(0));
            }
            while !self.answers.is_empty() {
                self.apply(SimEvent::Answer(0));
            }
            if self.reports.is_empty() {
                self.apply(SimEvent::Timeout);
                self.apply(SimEvent::Wake);
            }
        }
    }
}

proptest! {
    #[test]
    fn the_leaders_observed_state_converges(
        sim_events in proptest::collection::vec(sim_event_strategy(), 0..200),
    ) {
        let mut simulation = Simulation::new();
        for sim_event in sim_events {
            simulation.apply(sim_event);
        }
        simulation.heal();
        let guests: BTreeMap<_, _> =
            simulation.feed.guests().map(|guest| (guest.instance, guest.clone())).collect();
        prop_assert_eq!(simulation.leader.observed, Some((info(42), guests)));
        let unreadable: Vec<_> = simulation.feed.unreadable().values().cloned().collect();
        prop_assert_eq!(simulation.leader.unreadable, unreadable);
    }
}
