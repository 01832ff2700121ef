//! Releases locks before an opcode ends.
//!
//! A step may declare that the opcode needs only some of its locks from then on. The reduced set is
//! committed with the start of the step, and only then is the lock actor told to release the rest.
//! After a crash the job holds what the log says: the full set if the entry was lost, otherwise the
//! reduced one.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::locks::{LockChange, LockMode, LockName};
use gantry_model::jobs::steps::Step;

use super::machine::JobMachine;
use super::protocol::JobEffect;
use crate::state::JobFact;

impl JobMachine {
    /// Records the locks that a step keeps, just before the step begins.
    pub(super) fn plan_early_release(&mut self, step: &Step) -> Result<(), Fault> {
        let Some(keeps) = &step.keeps else { return Ok(()) };
        let mut keeps = keeps.clone();
        keeps.sort();
        if let Some((name, _)) = keeps.iter().find(|(name, mode)| !self.holds(name, mode)) {
            let text = format!("step '{}' keeps lock {name}, which it does not hold", step.name);
            return Err(Fault::new(FaultCode::InternalError, text));
        }
        if keeps != *self.remaining_locks() {
            self.pending_facts.push(JobFact::Locks(keeps.clone()));
            self.reduced_locks = Some(keeps);
        }
        Ok(())
    }

    /// The locks that the job will hold once the pending steps are committed.
    fn remaining_locks(&self) -> &Vec<(LockName, LockMode)> {
        self.reduced_locks.as_ref().unwrap_or(&self.held)
    }

    fn holds(&self, name: &LockName, mode: &LockMode) -> bool {
        self.remaining_locks().iter().any(|(held, held_mode)| held == name && held_mode >= mode)
    }

    /// Returns the effect that releases the other locks, now that the reduced set is committed.
    pub(super) fn apply_early_release(&mut self) -> Option<JobEffect> {
        let keeps = self.reduced_locks.take()?;
        let before = std::mem::replace(&mut self.held, keeps);
        let changes = before.into_iter().filter_map(|(name, mode)| {
            let kept = self.held.iter().find(|(kept, _)| *kept == name).map(|(_, mode)| *mode);
            match kept {
                None => Some((name, LockChange::Release)),
                Some(weaker) if weaker != mode => Some((name, LockChange::Hold(weaker))),
                Some(_) => None,
            }
        });
        Some(JobEffect::ReleaseEarly(changes.collect()))
    }

    /// Keeps all locks, because the log rejected the step that would have released some.
    pub(super) fn cancel_early_release(&mut self, facts: &mut Vec<JobFact>) {
        if self.reduced_locks.take().is_none() {
            return;
        }
        let last = facts.iter().rposition(|fact| matches!(fact, JobFact::Locks(_)));
        if let Some(last) = last {
            facts.remove(last);
        }
    }
}
