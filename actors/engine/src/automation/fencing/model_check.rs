//! Explores the lease protocol for one node, with crashes, freezes, lost and delayed messages,
//! delayed commits and changes of the master at every point.
//!
//! The master's decisions are the real ones. The node's are restated here from
//! `actors/node/src/fencing/lease.rs`, which the simulation runs. A partition or a frozen daemon is
//! a run in which time passes while nothing else happens.

use std::time::Duration;

use gantry_model::fencing::{Fenced, FencingRecord, Proof};
use gantry_model::ids::{JobId, NodeUuid, Revision};
use gantry_model::lease::{LeaseChange, LeaseVerdict, WatchdogStatus, WatchdogTimeout};
use gantry_model::units::Timestamp;
use stateright::{Checker, Model, Property};

use super::LeaseTimers;

const NODE: NodeUuid = NodeUuid(uuid::Uuid::nil());

/// Half a watchdog timeout. An answer that takes a tick is too old for a feed.
const TICK: Duration = Duration::from_secs(15);
const TIMEOUT_TICKS: u32 = 2;

/// Longer silence changes nothing.
const SILENT_TICKS_MAX: u32 = 6;

/// Enough for a message about one lease to meet the next one.
const OFFERS_MAX: u64 = 2;

const SAFETY: &str = "a fenced node runs no guest";

/// A rule that is left out, to show that it is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    WaitsOnlyForTheLease,
    CountsFromTheAnswer,
    NewMasterDoesNotWait,
    OldMasterAnswers,
    RenewsAfterExpiry,
    StartsGuestsAfterBoot,
    DisarmsWithGuests,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Request {
    Sent(WatchdogStatus),
    Received,
    Answered(LeaseVerdict),
    /// The node has checked the age of the answer, and may be frozen before it feeds.
    Feeding(Revision),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Daemon {
    request: Option<Request>,
    is_request_old: bool,
    armed_for: Option<Revision>,
    has_device_open: bool,
    refuses_guests: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    log: FencingRecord,
    n_offers: u64,
    proposed: Option<LeaseChange>,
    silent_ticks: u32,
    expired: Option<Revision>,
    /// A confirmation that the node has given up on, and that may still arrive.
    delayed: Option<Revision>,
    daemon: Daemon,
    has_marker: bool,
    watchdog_ticks: Option<u32>,
    runs_guest: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Tick,
    Ask,
    Receive { wants_lease: bool },
    ReceiveDelayed,
    Commit,
    Answer,
    HandleAnswer,
    GiveUp,
    ToggleGuest,
    RestartDaemon,
    Reboot,
    ChangeMaster,
    Expire,
    CommitExpiry,
}

struct Leasing(Option<Flaw>);

impl State {
    fn close_device(&mut self) {
        if std::mem::take(&mut self.daemon.has_device_open) {
            self.watchdog_ticks = Some(TIMEOUT_TICKS);
        }
    }

    fn disarm(&mut self) {
        self.watchdog_ticks = None;
        self.daemon.has_device_open = false;
        self.daemon.armed_for = None;
    }

    fn end_request(&mut self) {
        if let Some(Request::Sent(WatchdogStatus::Armed(id))) = self.daemon.request.take() {
            self.delayed = Some(id);
        }
        self.daemon.is_request_old = false;
    }

    fn receive(&mut self, status: WatchdogStatus, wants_lease: bool) {
        self.silent_ticks = 0;
        let may_offer = self.log.lease.is_some() || self.n_offers < OFFERS_MAX;
        let wanted = (wants_lease && may_offer).then_some(WatchdogTimeout::DEFAULT);
        self.proposed = self.proposed.or(LeaseChange::for_request(self.log.lease, wanted, status));
    }
}

impl Leasing {
    fn has(&self, flaw: Flaw) -> bool {
        self.0 == Some(flaw)
    }

    fn restart_daemon(&self, state: &mut State) {
        state.end_request();
        let refuses_guests = state.has_marker && !self.has(Flaw::StartsGuestsAfterBoot);
        state.daemon = Daemon { refuses_guests, ..Daemon::default() };
    }

    fn reboot(&self, state: &mut State) {
        state.watchdog_ticks = None;
        state.runs_guest = false;
        self.restart_daemon(state);
    }

    fn tick(&self, state: &mut State) {
        match &mut state.watchdog_ticks {
            Some(0) => self.reboot(state),
            Some(ticks) => *ticks -= 1,
            None => {}
        }
        state.daemon.is_request_old = state.daemon.request.is_some();
        if state.log.lease.is_some() {
            state.silent_ticks = SILENT_TICKS_MAX.min(state.silent_ticks + 1);
        }
    }

    fn answer(&self, state: &mut State) -> Option<()> {
        match state.daemon.request? {
            Request::Received => {}
            Request::Sent(_) if self.has(Flaw::OldMasterAnswers) => {}
            _ => return None,
        }
        let mut timers = LeaseTimers::default();
        if let Some(lease) = state.log.lease.filter(|lease| state.expired == Some(lease.id))
            && !self.has(Flaw::RenewsAfterExpiry)
        {
            timers.expire_if_due(NODE, lease, Duration::MAX);
        }
        state.daemon.request = Some(Request::Answered(timers.verdict(NODE, &state.log)));
        Some(())
    }

    fn handle_answer(&self, state: &mut State) -> Option<()> {
        let is_old = state.daemon.is_request_old && !self.has(Flaw::CountsFromTheAnswer);
        match state.daemon.request? {
            Request::Sent(_) | Request::Received => return None,
            Request::Answered(LeaseVerdict::Feed(lease)) => {
                state.has_marker = true;
                if !is_old {
                    state.daemon.request = Some(Request::Feeding(lease.id));
                    return Some(());
                }
            }
            Request::Answered(LeaseVerdict::Disarm) => {
                state.disarm();
                state.has_marker = false;
                state.daemon.refuses_guests = false;
            }
            Request::Answered(LeaseVerdict::Expired) => self.give_up(state),
            Request::Feeding(id) => {
                state.watchdog_ticks = Some(TIMEOUT_TICKS);
                state.daemon.has_device_open = !is_old;
                if !is_old {
                    state.daemon.armed_for = Some(id);
                    state.daemon.refuses_guests = false;
                }
            }
        }
        state.end_request();
        Some(())
    }

    fn give_up(&self, state: &mut State) {
        state.end_request();
        if state.has_marker {
            state.daemon.refuses_guests = true;
            if !state.runs_guest || self.has(Flaw::DisarmsWithGuests) {
                state.disarm();
            }
        }
    }

    fn expire(&self, state: &mut State) -> Option<()> {
        let skipped = if self.has(Flaw::WaitsOnlyForTheLease) { TIMEOUT_TICKS } else { 0 };
        let mut timers = LeaseTimers::default();
        timers.expire_if_due(NODE, state.log.armed_lease()?, TICK * (state.silent_ticks + skipped));
        state.expired = Some(timers.expired_lease(NODE, &state.log)?.id);
        Some(())
    }

    fn change_master(&self, state: &mut State) {
        state.proposed = None;
        state.expired = None;
        state.silent_ticks =
            if self.has(Flaw::NewMasterDoesNotWait) { SILENT_TICKS_MAX } else { 0 };
        if state.daemon.request == Some(Request::Received) {
            state.end_request();
        }
    }
}

impl Model for Leasing {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend([
            Action::Tick,
            Action::Receive { wants_lease: state.log.fenced.is_none() },
            Action::Receive { wants_lease: false },
            Action::ReceiveDelayed,
            Action::Commit,
            Action::Answer,
            Action::HandleAnswer,
            Action::RestartDaemon,
            Action::Reboot,
            Action::ChangeMaster,
            Action::Expire,
            Action::CommitExpiry,
        ]);
        actions.push(if state.daemon.request.is_some() { Action::GiveUp } else { Action::Ask });
        if state.runs_guest || !state.daemon.refuses_guests {
            actions.push(Action::ToggleGuest);
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = before.clone();
        match action {
            Action::Tick => self.tick(&mut state),
            Action::Ask => {
                let status =
                    state.daemon.armed_for.map_or(WatchdogStatus::Ready, WatchdogStatus::Armed);
                state.daemon.request = Some(Request::Sent(status));
            }
            Action::Receive { wants_lease } => {
                let Request::Sent(status) = state.daemon.request? else { return None };
                state.daemon.request = Some(Request::Received);
                state.receive(status, wants_lease);
            }
            Action::ReceiveDelayed => {
                let id = state.delayed.take()?;
                state.receive(WatchdogStatus::Armed(id), state.log.fenced.is_none());
            }
            Action::Commit => {
                let change = state.proposed.take()?;
                state.n_offers += u64::from(matches!(change, LeaseChange::Offer(_)));
                state.log.lease = change.apply_to(state.log.lease, Revision(state.n_offers));
            }
            Action::Answer => self.answer(&mut state)?,
            Action::HandleAnswer => self.handle_answer(&mut state)?,
            Action::GiveUp => self.give_up(&mut state),
            Action::ToggleGuest => state.runs_guest = !state.runs_guest,
            Action::RestartDaemon => {
                state.close_device();
                self.restart_daemon(&mut state);
            }
            Action::Reboot => self.reboot(&mut state),
            Action::ChangeMaster => self.change_master(&mut state),
            Action::Expire => self.expire(&mut state)?,
            Action::CommitExpiry => {
                let lease =
                    state.log.armed_lease().filter(|lease| state.expired == Some(lease.id))?;
                let proof = Proof::LeaseExpired(lease.id);
                state.log.lease = None;
                state.log.fenced = Some(Fenced { proof, at: Timestamp(0), last_job: JobId(0) });
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(SAFETY, |_, state| {
                state.log.fenced.is_none() || !state.runs_guest
            }),
            Property::<Self>::sometimes("the node is fenced", |_, state| {
                state.log.fenced.is_some()
            }),
        ]
    }
}

#[test]
fn a_node_whose_lease_has_expired_runs_no_guest() {
    Leasing(None).checker().spawn_bfs().join().assert_properties();
}

#[test]
fn each_rule_of_the_protocol_is_needed() {
    for flaw in [
        Flaw::WaitsOnlyForTheLease,
        Flaw::CountsFromTheAnswer,
        Flaw::NewMasterDoesNotWait,
        Flaw::OldMasterAnswers,
        Flaw::RenewsAfterExpiry,
        Flaw::StartsGuestsAfterBoot,
        Flaw::DisarmsWithGuests,
    ] {
        let checker = Leasing(Some(flaw)).checker().spawn_bfs().join();
        assert!(checker.discovery(SAFETY).is_some(), "{flaw:?}");
    }
}
