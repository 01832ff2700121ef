//! Transitions of guests: what nodes said becomes a version of the state, when it is a change.
//!
//! Deliberately absent: any decision. A logical unit asks the node under its locks, whatever stands
//! here.

use std::sync::Arc;

use gantry_model::config::{AdminState, Instance};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::RunEpoch;
use gantry_model::rpc::report::GuestState;
use gantry_model::transitions::{GuestPast, GuestSeen, Transition, TransitionCause};
use gantry_model::units::Timestamp;

use super::{ClusterState, Emitted, HistoryEvent};

/// Most transitions in one entry. A node with 1,000 guests that fails makes that many at once;
/// lower makes more entries of it, higher one that holds up those behind it.
pub const TRANSITIONS_MAX: usize = 1_000;

impl ClusterState {
    /// What this sight changes; none if it is what is known already, or of no instance at home
    /// there.
    #[must_use]
    pub fn transition(&self, seen: &GuestSeen) -> Option<Transition> {
        let instance = self.instances.get(&seen.instance)?;
        if instance.primary != seen.node {
            return None;
        }
        let last = self.last_transition(seen.instance);
        let (state, epoch, cause) = match seen.guest {
            Some((GuestState::Running, epoch)) if has_moved(last, seen) => {
                (Some(GuestState::Running), epoch, TransitionCause::Moved)
            }
            Some((state, epoch)) => (Some(state), epoch, cause_of(last, state, epoch)?),
            // It began and ended before anybody had looked.
            None if seen.end.is_some()
                && last.is_none_or(|last| {
                    last.state.is_none_or(GuestState::is_over) && last.epoch < instance.run_epoch
                }) =>
            {
                (None, instance.run_epoch, end_of(seen, instance))
            }
            None => (None, last?.epoch, cause_of_end(last?, seen, instance)?),
        };
        let node = seen.node;
        let since = seen.at;
        let revision = self.revision;
        let signal = seen.end.and_then(|end| end.signal);
        let signal =
            signal.filter(|_| matches!(cause, TransitionCause::Died | TransitionCause::Stopped));
        Some(Transition { node, state, epoch, cause, signal, since, revision })
    }

    /// The end of the previous run, if the next one began before that could be written.
    fn end_before(&self, seen: &GuestSeen) -> Option<Transition> {
        let last = self.last_transition(seen.instance)?;
        let (_, epoch) = seen.guest?;
        seen.end
            .filter(|_| last.epoch < epoch && last.state.is_some_and(|state| !state.is_over()))?;
        let end = self.transition(&GuestSeen { guest: None, ..*seen })?;
        Some(Transition { node: last.node, ..end })
    }

    /// Notes what is a change; what is not any more is left out.
    pub(super) fn note_transitions(
        &mut self,
        all: &[GuestSeen],
        at: Timestamp,
        out: &mut Vec<Emitted>,
    ) -> Result<(), Fault> {
        if all.len() > TRANSITIONS_MAX {
            let text = format!("more than {TRANSITIONS_MAX} transitions in one entry");
            return Err(Fault::new(FaultCode::WrongInput, text));
        }
        for seen in all {
            for transition in [self.end_before(seen), self.transition(seen)].into_iter().flatten() {
                let former = self.guests.get(&seen.instance).map(Arc::as_ref);
                let past = GuestPast::after(former, transition);
                self.guests.insert(seen.instance, Arc::new(past));
                let event = HistoryEvent::Guest { instance: seen.instance, transition };
                self.emit(event, at, out);
            }
        }
        Ok(())
    }
}

/// Whether the guest was last seen on another node, and nobody saw it end there.
fn has_moved(last: Option<&Transition>, seen: &GuestSeen) -> bool {
    let was_elsewhere = |last: &Transition| {
        last.node != seen.node && last.state.is_some_and(|state| state != GuestState::Shutdown)
    };
    seen.end.is_none() && last.is_some_and(was_elsewhere)
}

/// Why a guest is there; none if it was there already.
fn cause_of(
    last: Option<&Transition>,
    state: GuestState,
    epoch: RunEpoch,
) -> Option<TransitionCause> {
    let same_start = last.filter(|last| last.epoch == epoch);
    if same_start.is_some_and(|last| last.state == Some(state)) {
        return None;
    }
    Some(match (state, same_start.map(|last| last.state)) {
        (GuestState::Shutdown, _) => TransitionCause::UserDown,
        (
            GuestState::Moved | GuestState::Leaving,
            Some(Some(GuestState::Paused | GuestState::Leaving)),
        )
        | (GuestState::Arriving, _) => return None,
        (GuestState::Paused | GuestState::Moved | GuestState::Leaving, _) => {
            TransitionCause::Paused
        }
        (GuestState::Running, Some(Some(GuestState::Paused | GuestState::Moved))) => {
            TransitionCause::Resumed
        }
        (GuestState::Running, Some(_)) => TransitionCause::Adopted,
        (GuestState::Running, None) => TransitionCause::Started,
    })
}

/// Why a guest is gone; none if it was gone already. One that was shut down from inside stays so
/// when nothing is left of it: that is all that tells it from one that died.
fn cause_of_end(
    last: &Transition,
    seen: &GuestSeen,
    instance: &Instance,
) -> Option<TransitionCause> {
    match (last.state, instance.admin_state) {
        (None, _) | (Some(GuestState::Shutdown), AdminState::Up) => None,
        (Some(_), _) if seen.end.is_none() && last.node != seen.node => {
            Some(TransitionCause::Reassigned)
        }
        (Some(_), AdminState::Up) if seen.end.is_none() && seen.node_booted > last.since => {
            Some(TransitionCause::NodeDown)
        }
        (Some(_), _) => Some(end_of(seen, instance)),
    }
}

fn end_of(seen: &GuestSeen, instance: &Instance) -> TransitionCause {
    let was_ordered = seen.end.is_some_and(|end| end.is_ordered);
    match instance.admin_state {
        AdminState::Up if !was_ordered => TransitionCause::Died,
        AdminState::Up | AdminState::Down | AdminState::Offline => TransitionCause::Stopped,
    }
}
