//! The feed's state machine.
//!
//! ```text
//!            ack, nothing left                    event
//!  Sending ─────────────────────▶ Idle ◀────┐ ───────────▶ Sending
//!   │   ▲                                   │
//!   │   └── ack, more to send               │ (left only on an event)
//!   │ failed, or an ack without progress    │
//!   ▼                                       │
//!  Waiting ──────── time passed ────────────┘─▶ Sending
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use gantry_model::ids::InstanceUuid;
use gantry_model::messages::ReportAck;
use gantry_model::rpc::memory_table::MemoryTable;
use gantry_model::rpc::report::{GuestReport, NodeInfo, ReportEvent, UnreadableGuest};

use super::KnownGuests;

/// The maximum number of events that may wait for the master. Beyond this they are dropped, and a
/// full report is sent instead. Starting 1,000 guests makes about 3,000 events. A lower value sends
/// full reports during ordinary bursts; a higher one costs memory (about 300 bytes each) while
/// there is no master.
pub const QUEUE_EVENTS_MAX: usize = 4096;

/// The maximum number of events in one report, about 150 KiB. A lower value means more round trips
/// after a burst; a higher one makes the master's actor spend longer on one message.
pub const BATCH_EVENTS_MAX: usize = 512;

/// The first delay after a failed report. A leader election takes about a second. A lower value
/// retries many times during it; a higher one leaves the new master without observed state for
/// longer.
pub const BACKOFF_FIRST: Duration = Duration::from_millis(100);

/// The longest delay between attempts. A lower value keeps every node busy while there is no
/// quorum; a higher one leaves the observed state stale for longer after the quorum is back.
pub const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// How long to wait after the master answers that this node is not in the cluster. The node may be
/// added again at any time. A lower value only retries more often; a higher one delays its first
/// report.
pub const NOT_A_MEMBER_DELAY: Duration = Duration::from_secs(30);

/// An input of the feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FeedEvent {
    /// The node's resources were measured.
    Info(NodeInfo),
    /// A guest was queried.
    Guest(GuestReport),
    /// A guest is gone, with the signal that killed it if that is known.
    Gone(InstanceUuid, Option<i32>),
    /// A guest's state could not be read. The guest keeps its last known state.
    Unreadable(UnreadableGuest),
    /// All guests were listed. An unreadable guest keeps its last known state.
    Listed {
        guests: Vec<GuestReport>,
        /// The guests whose state could not be read.
        unreadable: Vec<UnreadableGuest>,
    },
    /// A new connection was established, which may lead to the master.
    Reconnected,
    /// Another node has become the master. The old one may never answer the report in flight.
    NewMaster,
    /// The master answered an attempt.
    Answered {
        /// Number from [`FeedEffect::Send`].
        attempt: u64,
        /// What the master wants next.
        ack: ReportAck,
    },
    /// An attempt was refused, or its outcome is unknown.
    Failed {
        /// Number from [`FeedEffect::Send`].
        attempt: u64,
    },
    /// The timer of a [`FeedEffect::Wake`] has fired.
    TimerFired { timer: u64 },
}

/// An action that the feed asks its driver to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FeedEffect {
    /// Send these events to the master, and pass the result back to the feed.
    Send {
        attempt: u64,
        /// Number of the first event.
        first: u64,
        events: Vec<ReportEvent>,
    },
    /// Pass [`FeedEvent::TimerFired`] to the feed after a delay.
    Wake {
        /// Identifies the timer. The feed ignores a timer that is obsolete when it fires.
        timer: u64,
        after: Duration,
    },
}

/// A place in the sequence of a feed's events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeedPosition(u64);

/// What the feed is doing.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    /// There is nothing to send.
    Idle,
    /// One report is in flight.
    Sending { attempt: u64, first: u64, begins_full: bool },
    /// Nothing is sent until the timer fires.
    Waiting { timer: u64 },
}

/// The feed of one run of a daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedState {
    info: NodeInfo,
    /// The memory of the guests as the master has it before it applies the last queued measurement.
    memory_base: MemoryTable,
    guests: KnownGuests,
    unreadable: BTreeMap<InstanceUuid, UnreadableGuest>,
    /// Events that the master has not acknowledged. The last one has the number `next - 1`.
    queue: VecDeque<ReportEvent>,
    next: u64,
    /// Events with a lower number were sent at least once, and must not change.
    sent_below: u64,
    /// The master has applied the events with a lower number.
    acknowledged_below: u64,
    needs_full_report: bool,
    failures: u32,
    phase: Phase,
    attempts: u64,
    timers: u64,
}

impl FeedState {
    /// Creates a feed that has not reported yet. Its first event has the number `first`: 0 in a new
    /// run of the daemon, or [`FeedState::next_event_number`] of the previous feed in the same run.
    /// An event that is still in flight must never share its number with another event.
    #[must_use]
    pub fn new(
        info: NodeInfo,
        guests: Vec<GuestReport>,
        unreadable: Vec<UnreadableGuest>,
        first: u64,
    ) -> Self {
        let guests = guests.into_iter().collect();
        Self {
            info,
            memory_base: MemoryTable::default(),
            guests,
            unreadable: unreadable.into_iter().map(|guest| (guest.instance, guest)).collect(),
            queue: VecDeque::new(),
            next: first,
            sent_below: first,
            acknowledged_below: first,
            needs_full_report: true,
            failures: 0,
            phase: Phase::Idle,
            attempts: 0,
            timers: 0,
        }
    }

    /// Handles an event, and returns the effects to perform. Any event may be the first.
    pub fn step(&mut self, event: FeedEvent) -> Vec<FeedEffect> {
        match event {
            FeedEvent::Info(info) => self.on_info(info),
            FeedEvent::Guest(report) => {
                self.mark_readable(report.instance);
                self.on_guest(report);
            }
            FeedEvent::Gone(instance, signal) => {
                self.mark_readable(instance);
                self.on_gone(instance, signal);
            }
            FeedEvent::Unreadable(guest) => self.mark_unreadable(guest),
            FeedEvent::Listed { guests, unreadable } => self.on_listed(guests, unreadable),
            FeedEvent::Reconnected => self.on_reconnected(),
            FeedEvent::NewMaster => {
                self.on_reconnected();
                self.phase = Phase::Idle;
            }
            FeedEvent::Answered { attempt, ack } => return self.on_answered(attempt, &ack),
            FeedEvent::Failed { attempt } => return self.on_failed(attempt),
            FeedEvent::TimerFired { timer } => {
                if self.phase == (Phase::Waiting { timer }) {
                    self.phase = Phase::Idle;
                }
            }
        }
        self.send_next()
    }

    /// All guests, as last seen.
    pub fn guests(&self) -> impl Iterator<Item = &GuestReport> {
        self.guests.iter()
    }

    /// Like [`Self::guests`], for a task that outlives the next event.
    #[must_use]
    pub fn shared_guests(&self) -> KnownGuests {
        self.guests.clone()
    }

    /// A guest, as last seen.
    #[must_use]
    pub fn guest(&self, instance: InstanceUuid) -> Option<&GuestReport> {
        self.guests.get(instance)
    }

    /// The guests whose state could not be read at the last try.
    #[must_use]
    pub fn unreadable(&self) -> &BTreeMap<InstanceUuid, UnreadableGuest> {
        &self.unreadable
    }

    /// Number of the next event.
    #[must_use]
    pub fn next_event_number(&self) -> u64 {
        self.next
    }

    /// The position after everything that the feed knows now.
    #[must_use]
    pub fn end(&self) -> FeedPosition {
        FeedPosition(self.next + u64::from(self.needs_full_report))
    }

    /// Whether events before `position` are still on their way to a master that answers.
    #[must_use]
    pub fn is_sending_up_to(&self, position: FeedPosition) -> bool {
        matches!(self.phase, Phase::Sending { .. }) && self.acknowledged_below < position.0
    }

    /// The node's resources, as last measured.
    #[must_use]
    pub fn info(&self) -> &NodeInfo {
        &self.info
    }

    fn on_info(&mut self, mut info: NodeInfo) {
        let earlier = std::mem::replace(&mut self.info, info.clone());
        // Replace an unsent measurement. Without a master, measurements would fill the queue.
        let first = self.next - self.queue.len() as u64;
        let n_sent = self.sent_below.saturating_sub(first) as usize;
        let unsent = self.queue.iter_mut().skip(n_sent);
        let previous = unsent.rev().find(|event| matches!(event, ReportEvent::Info(_)));
        if previous.is_none() {
            self.memory_base = earlier.memory_guests;
        }
        info.reduce_memory_guests(&self.memory_base);
        match previous {
            Some(event) => *event = ReportEvent::Info(info),
            None => self.enqueue(ReportEvent::Info(info)),
        }
    }

    fn on_guest(&mut self, report: GuestReport) {
        if self.guests.get(report.instance) != Some(&report) {
            self.guests.insert(report.clone());
            self.enqueue(ReportEvent::Guest(report));
        }
    }

    fn on_gone(&mut self, instance: InstanceUuid, signal: Option<i32>) {
        if self.guests.remove(instance) {
            self.enqueue(ReportEvent::Gone { instance, signal });
        }
    }

    /// Marks a guest as unreadable. This is rare, so it has no event of its own and triggers a full
    /// report.
    fn mark_unreadable(&mut self, guest: UnreadableGuest) {
        let instance = guest.instance;
        if self.unreadable.insert(instance, guest.clone()).as_ref() != Some(&guest) {
            self.needs_full_report = true;
        }
    }

    fn mark_readable(&mut self, instance: InstanceUuid) {
        if self.unreadable.remove(&instance).is_some() {
            self.needs_full_report = true;
        }
    }

    fn on_listed(&mut self, guests: Vec<GuestReport>, unreadable: Vec<UnreadableGuest>) {
        let unreadable: BTreeMap<_, _> =
            unreadable.into_iter().map(|guest| (guest.instance, guest)).collect();
        self.needs_full_report |= self.unreadable != unreadable;
        self.unreadable = unreadable;
        let current = index_by_instance(guests);
        let is_gone =
            |key: &InstanceUuid| !current.contains_key(key) && !self.unreadable.contains_key(key);
        let gone: Vec<_> = self.guests().map(|guest| guest.instance).filter(is_gone).collect();
        for instance in gone {
            self.on_gone(instance, None);
        }
        for report in current.into_values() {
            self.on_guest(report);
        }
    }

    /// Sends a full report without further backoff, because the master behind a new connection may
    /// know nothing about this node.
    fn on_reconnected(&mut self) {
        self.needs_full_report = true;
        self.failures = 0;
        if matches!(self.phase, Phase::Waiting { .. }) {
            self.phase = Phase::Idle;
        }
    }

    fn enqueue(&mut self, event: ReportEvent) {
        // The pending full report will include this change.
        if self.needs_full_report {
            return;
        }
        if self.queue.len() >= QUEUE_EVENTS_MAX {
            self.queue.clear();
            self.needs_full_report = true;
            return;
        }
        self.queue.push_back(event);
        self.next += 1;
    }

    fn on_answered(&mut self, attempt: u64, ack: &ReportAck) -> Vec<FeedEffect> {
        let Phase::Sending { attempt: expected, first, begins_full } = self.phase else {
            return Vec::new();
        };
        if attempt != expected {
            return Vec::new();
        }
        let oldest = self.next - self.queue.len() as u64;
        match *ack {
            ReportAck::Next(wanted) if (oldest..=self.next).contains(&wanted) => {
                self.queue.drain(..(wanted - oldest) as usize);
                self.acknowledged_below = wanted;
                if wanted == first {
                    return self.wait_after_failure();
                }
                self.failures = 0;
                self.phase = Phase::Idle;
                self.send_next()
            }
            // The master claims events that were never sent, or wants events that were dropped.
            ReportAck::Next(_) | ReportAck::Full => {
                self.needs_full_report = true;
                if begins_full {
                    return self.wait_after_failure();
                }
                self.phase = Phase::Idle;
                self.send_next()
            }
            ReportAck::NotAMember => {
                self.needs_full_report = true;
                self.wait(NOT_A_MEMBER_DELAY)
            }
        }
    }

    fn on_failed(&mut self, attempt: u64) -> Vec<FeedEffect> {
        match self.phase {
            Phase::Sending { attempt: expected, .. } if attempt == expected => {
                self.wait_after_failure()
            }
            _ => Vec::new(),
        }
    }

    fn wait_after_failure(&mut self) -> Vec<FeedEffect> {
        let doubled = 2_u32.saturating_pow(self.failures);
        self.failures = self.failures.saturating_add(1);
        self.wait(BACKOFF_FIRST.saturating_mul(doubled).min(BACKOFF_MAX))
    }

    fn wait(&mut self, after: Duration) -> Vec<FeedEffect> {
        self.timers += 1;
        self.phase = Phase::Waiting { timer: self.timers };
        vec![FeedEffect::Wake { timer: self.timers, after }]
    }

    /// Sends a report if there are events and no report is in flight.
    fn send_next(&mut self) -> Vec<FeedEffect> {
        if self.phase != Phase::Idle {
            return Vec::new();
        }
        if self.needs_full_report {
            self.needs_full_report = false;
            self.queue.clear();
            self.enqueue(ReportEvent::Full {
                info: self.info.clone(),
                guests: self.guests().cloned().collect(),
                unreadable: self.unreadable.values().cloned().collect(),
            });
        }
        if self.queue.is_empty() {
            return Vec::new();
        }
        let first = self.next - self.queue.len() as u64;
        let events: Vec<_> = self.queue.iter().take(BATCH_EVENTS_MAX).cloned().collect();
        self.sent_below = self.sent_below.max(first + events.len() as u64);
        self.attempts += 1;
        let attempt = self.attempts;
        let begins_full = matches!(events.first(), Some(ReportEvent::Full { .. }));
        self.phase = Phase::Sending { attempt, first, begins_full };
        vec![FeedEffect::Send { attempt, first, events }]
    }
}

fn index_by_instance(guests: Vec<GuestReport>) -> BTreeMap<InstanceUuid, GuestReport> {
    guests.into_iter().map(|report| (report.instance, report)).collect()
}
