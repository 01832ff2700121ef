//! Messages from the old leader's job actors that arrive after the takeover.

use gantry_model::ids::JobAttempt;
use gantry_model::jobs::locks::{LockChange, LockName};
use gantry_model::jobs::steps::StepId;
use stateright::Property;

use super::guards::Guard;
use super::{JobEffect, N_JOBS, Walk, World, id};
use crate::locking::LockEvent;
use crate::state::JobFact;

/// A message from the old leader that is still in flight.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Late {
    Call(StepId),
    Entry { job: usize, attempt: JobAttempt, facts: Vec<JobFact> },
    Locks { job: usize, attempt: JobAttempt, changes: Vec<(LockName, LockChange)> },
}

impl World {
    /// Returns the next message of `sender` or, with `None`, the calls of all jobs. Other paths of
    /// the model cover the case that they arrive before the takeover.
    pub(super) fn on_the_way(&self, sender: Option<usize>) -> Vec<Late> {
        let next_message = |job: usize| {
            let attempt = self.attempt(job);
            match self.actors[job].to_send.front().cloned()? {
                JobEffect::Call { step, .. } => Some(Late::Call(step)),
                _ if sender.is_none() => None,
                JobEffect::Commit(facts) => Some(Late::Entry { job, attempt, facts }),
                JobEffect::Acquire { changes, .. } => Some(Late::Locks { job, attempt, changes }),
                _ => None,
            }
        };
        match sender {
            Some(job) => next_message(job).into_iter().collect(),
            None => (0..N_JOBS).filter_map(next_message).collect(),
        }
    }

    /// Delivers a message from the old leader. The answer is dropped.
    pub(super) fn arrive(&mut self, late: Late) {
        match late {
            Late::Call(step) => {
                if !self.fenced {
                    let _ignored = self.act(step);
                }
            }
            Late::Entry { job, attempt, facts } => {
                // Without the guard, the entry is treated as one from the current actor.
                let (reign, attempt) = match self.without {
                    Some(Guard::TokensInTheLog) => (self.log.reign, self.attempt(job)),
                    _ => (self.first_reign, attempt),
                };
                let is_accepted = self.commit(job, reign, attempt, facts).is_ok();
                if is_accepted && self.without.is_none() {
                    self.note(format!("an entry of the old leader counts for job {job}"));
                }
            }
            Late::Locks { job, attempt, changes } => {
                let is_current = self.log.check_placement(id(job), attempt).is_ok();
                if is_current || self.without == Some(Guard::TokensAtTheLocks) {
                    let request =
                        LockEvent::Acquire { job: id(job), attempt, priority: 0, changes };
                    let effects = self.table.step(request);
                    self.hear_of_locks(effects, Some(job));
                }
            }
        }
    }
}

/// The situations that a check with late messages must reach.
pub(super) fn properties() -> Vec<Property<Walk>> {
    vec![
        Property::sometimes("an entry of the old leader is late", |_, world: &World| {
            world.late.iter().any(|late| matches!(late, Late::Entry { .. }))
        }),
        Property::sometimes("a request of a job that has ended is late", |_, world: &World| {
            let has_ended = |late: &Late| match late {
                Late::Locks { job, .. } => world.has_ended(*job),
                Late::Call(_) | Late::Entry { .. } => false,
            };
            world.late.iter().any(has_ended)
        }),
    ]
}
