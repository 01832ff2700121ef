//! Messages from the old leader's job actors that arrive after the takeover.

use gantry_model::ids::JobAttempt;
use gantry_model::jobs::locks::{LockChange, LockName};
use gantry_model::jobs::steps::StepId;
use stateright::Property;

use super::guards::Guard;
use super::{JobModel, ModelState, N_JOBS, id};
use crate::jobs::JobEffect;
use crate::locking::LockEvent;
use crate::state::JobFact;

/// A message from the old leader that is still in flight.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum LateMessage {
    Call(StepId),
    Entry { job: usize, attempt: JobAttempt, facts: Vec<JobFact> },
    Locks { job: usize, attempt: JobAttempt, changes: Vec<(LockName, LockChange)> },
}

impl ModelState {
    /// Returns the next message of `sender` or, with `None`, the calls of all jobs. Other paths of
    /// the model cover the case that they arrive before the takeover.
    pub(super) fn in_flight_messages(&self, sender: Option<usize>) -> Vec<LateMessage> {
        let next_message = |job: usize| {
            let attempt = self.attempt(job);
            match self.actors[job].outbox.front().cloned()? {
                JobEffect::Call { step, .. } => Some(LateMessage::Call(step)),
                _ if sender.is_none() => None,
                JobEffect::Commit(facts) => Some(LateMessage::Entry { job, attempt, facts }),
                JobEffect::Acquire { changes, .. } => {
                    Some(LateMessage::Locks { job, attempt, changes })
                }
                _ => None,
            }
        };
        match sender {
            Some(job) => next_message(job).into_iter().collect(),
            None => (0..N_JOBS).filter_map(next_message).collect(),
        }
    }

    /// Delivers a message from the old leader. The answer is dropped.
    pub(super) fn deliver_late(&mut self, late: LateMessage) {
        match late {
            LateMessage::Call(step) => {
                if !self.fenced {
                    let _ignored = self.execute_call(step);
                }
            }
            LateMessage::Entry { job, attempt, facts } => {
                // Without the guard, the entry is treated as one from the current actor.
                let (term, attempt) = match self.disabled_guard {
                    Some(Guard::LogFencing) => (self.log.term, self.attempt(job)),
                    _ => (self.first_term, attempt),
                };
                let is_accepted = self.commit(job, term, attempt, facts).is_ok();
                if is_accepted && self.disabled_guard.is_none() {
                    self.record_violation(format!(
                        "an entry of the old leader counts for job {job}"
                    ));
                }
            }
            LateMessage::Locks { job, attempt, changes } => {
                let is_current = self.log.check_attempt(id(job), attempt).is_ok();
                if is_current || self.disabled_guard == Some(Guard::LockFencing) {
                    let request =
                        LockEvent::Acquire { job: id(job), attempt, priority: 0, changes };
                    let effects = self.table.step(request);
                    self.queue_lock_answers(effects, Some(job));
                }
            }
        }
    }
}

/// The situations that a check with late messages must reach.
pub(super) fn properties() -> Vec<Property<JobModel>> {
    vec![
        Property::sometimes("an entry of the old leader is late", |_, state: &ModelState| {
            state.late.iter().any(|late| matches!(late, LateMessage::Entry { .. }))
        }),
        Property::sometimes(
            "a request of a job that has ended is late",
            |_, state: &ModelState| {
                let has_ended = |late: &LateMessage| match late {
                    LateMessage::Locks { job, .. } => state.has_ended(*job),
                    LateMessage::Call(_) | LateMessage::Entry { .. } => false,
                };
                state.late.iter().any(has_ended)
            },
        ),
    ]
}
