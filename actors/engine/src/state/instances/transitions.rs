//! Records guest state changes from the reports of nodes.
//!
//! Logical units ask the node whether a guest runs, while they hold their locks. From these records
//! they only learn that its user has shut it down, which the node forgets.

use std::sync::Arc;

use gantry_model::config::{AdminState, Instance};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::RunEpoch;
use gantry_model::params::ParamRef;
use gantry_model::rpc::report::GuestState;
use gantry_model::transitions::{GuestHistory, GuestObservation, Transition, TransitionCause};
use gantry_model::units::Timestamp;

use crate::state::{ClusterState, EmittedRecord, HistoryEvent};

/// Maximum number of transitions in one entry. The failure of a node with 1,000 guests causes this
/// many at once. A larger entry would delay the entries behind it.
pub const TRANSITIONS_MAX: usize = 1_000;

impl ClusterState {
    /// Whether the instance is marked up, and its user has not shut it down from inside.
    #[must_use]
    pub fn should_run(&self, instance: &Instance) -> bool {
        instance.admin_state == AdminState::Up && !self.was_shut_down_inside(instance)
    }

    /// Whether a shutdown from inside the guest is allowed. It needs `user_shutdown` on the
    /// cluster, and on the instance too if its hypervisor has that parameter.
    pub(crate) fn allows_user_shutdown(&self, instance: &Instance) -> bool {
        self.cluster.as_ref().is_none_or(|cluster| {
            let params = || cluster.hvparams_of(instance);
            cluster.settings.user_shutdown
                && params().get("user_shutdown") != Some(ParamRef::Flag(false))
        })
    }

    /// Whether the last recorded event of the current run is a shutdown from inside the guest. The
    /// node no longer reports such a guest after its daemon restarts.
    pub(crate) fn was_shut_down_inside(&self, instance: &Instance) -> bool {
        let has_shut_down = self.last_transition(instance.uuid).is_some_and(|last| {
            last.state == Some(GuestState::Shutdown) && last.epoch == instance.run_epoch
        });
        has_shut_down && self.allows_user_shutdown(instance)
    }

    /// The transition that a report implies; `None` if nothing has changed, or if the report does
    /// not come from the primary node of a known instance.
    #[must_use]
    pub fn derive_transition(&self, seen: &GuestObservation) -> Option<Transition> {
        let instance = self.instances.get(&seen.instance)?;
        if instance.primary != seen.node {
            return None;
        }
        let last = self.last_transition(seen.instance);
        let (state, epoch, cause) = match seen.guest {
            Some((GuestState::Running, epoch)) if has_moved(last, seen) => {
                (Some(GuestState::Running), epoch, TransitionCause::Moved)
            }
            Some((state, epoch)) => (Some(state), epoch, cause_if_present(last, state, epoch)?),
            // The guest started and exited before it was observed.
            None if seen.end.is_some()
                && last.is_none_or(|last| {
                    last.state.is_none_or(GuestState::has_ended) && last.epoch < instance.run_epoch
                }) =>
            {
                (None, instance.run_epoch, exit_cause(seen, instance))
            }
            None => (None, last?.epoch, cause_if_absent(last?, seen, instance)?),
        };
        let node = seen.node;
        let since = seen.at;
        let revision = self.revision;
        let signal = seen.end.and_then(|end| end.signal);
        let signal =
            signal.filter(|_| matches!(cause, TransitionCause::Died | TransitionCause::Stopped));
        Some(Transition { node, state, epoch, cause, signal, since, revision })
    }

    /// The end of the previous run, if the next run started before that end was recorded.
    fn end_of_previous_run(&self, seen: &GuestObservation) -> Option<Transition> {
        let last = self.last_transition(seen.instance)?;
        let (_, epoch) = seen.guest?;
        seen.end
            .filter(|_| last.epoch < epoch && last.state.is_some_and(|state| !state.has_ended()))?;
        let end = self.derive_transition(&GuestObservation { guest: None, ..*seen })?;
        Some(Transition { node: last.node, ..end })
    }

    /// Records the reports that are still changes, and ignores the rest.
    pub(in crate::state) fn record_transitions(
        &mut self,
        reports: &[GuestObservation],
        at: Timestamp,
        out: &mut Vec<EmittedRecord>,
    ) -> Result<(), Fault> {
        if reports.len() > TRANSITIONS_MAX {
            let text = format!("more than {TRANSITIONS_MAX} transitions in one entry");
            return Err(Fault::new(FaultCode::WrongInput, text));
        }
        for seen in reports {
            for transition in
                [self.end_of_previous_run(seen), self.derive_transition(seen)].into_iter().flatten()
            {
                let former = self.guests.get(&seen.instance).map(Arc::as_ref);
                let past = GuestHistory::appended(former, transition);
                self.guests.insert(seen.instance, Arc::new(past));
                let event = HistoryEvent::Guest { instance: seen.instance, transition };
                self.emit(event, at, out);
            }
        }
        Ok(())
    }
}

/// Whether the guest was last seen on another node, and no exit was observed there.
fn has_moved(last: Option<&Transition>, seen: &GuestObservation) -> bool {
    let was_elsewhere = |last: &Transition| {
        last.node != seen.node && last.state.is_some_and(|state| !state.is_off())
    };
    seen.end.is_none() && last.is_some_and(was_elsewhere)
}

/// The cause of the state of an existing guest; `None` if there is no change to record.
fn cause_if_present(
    last: Option<&Transition>,
    state: GuestState,
    epoch: RunEpoch,
) -> Option<TransitionCause> {
    let same_run = last.filter(|last| last.epoch == epoch);
    if same_run.is_some_and(|last| last.state == Some(state)) {
        return None;
    }
    Some(match (state, same_run.map(|last| last.state)) {
        (GuestState::Shutdown, _) => TransitionCause::UserDown,
        (GuestState::Crashed, _) => TransitionCause::Died,
        (GuestState::Suspended, _) => TransitionCause::Suspended,
        (
            GuestState::Moved | GuestState::Leaving,
            Some(Some(GuestState::Paused | GuestState::Leaving)),
        )
        | (GuestState::Arriving, _) => return None,
        (GuestState::Paused | GuestState::IoError | GuestState::Moved | GuestState::Leaving, _) => {
            TransitionCause::Paused
        }
        (GuestState::Running, Some(Some(last)))
            if last.is_resumable() || last == GuestState::Moved =>
        {
            TransitionCause::Resumed
        }
        (GuestState::Running, Some(_)) => TransitionCause::Adopted,
        (GuestState::Running, None) => TransitionCause::Started,
    })
}

/// The cause of a guest's absence; `None` if it was already gone. A guest that shut itself down
/// keeps that cause after it disappears, because nothing else distinguishes it from a crashed one.
fn cause_if_absent(
    last: &Transition,
    seen: &GuestObservation,
    instance: &Instance,
) -> Option<TransitionCause> {
    match (last.state, instance.admin_state) {
        (None, _) | (Some(GuestState::Shutdown | GuestState::Crashed), AdminState::Up) => None,
        (Some(_), _) if seen.end.is_none() && last.node != seen.node => {
            Some(TransitionCause::Reassigned)
        }
        (Some(_), AdminState::Up) if seen.end.is_none() && seen.node_booted > last.since => {
            Some(TransitionCause::NodeDown)
        }
        (Some(_), _) => Some(exit_cause(seen, instance)),
    }
}

fn exit_cause(seen: &GuestObservation, instance: &Instance) -> TransitionCause {
    let was_ordered = seen.end.is_some_and(|end| end.is_ordered);
    match instance.admin_state {
        AdminState::Up if !was_ordered => TransitionCause::Died,
        AdminState::Up | AdminState::Down | AdminState::Offline => TransitionCause::Stopped,
    }
}
