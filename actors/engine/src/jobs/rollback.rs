//! Rollback of a failed opcode. It undoes the steps in reverse order and uses only the journal,
//! never the logical unit.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::LogKind;
use gantry_model::jobs::steps::{Direction, Step, StepAction, StepRecord, StepResult};
use gantry_model::units::Timestamp;

use super::machine::{AfterCommit, JobMachine};
use super::protocol::{JobEffect, RETRY_DELAY_MIN};
use crate::state::JobFact;

impl JobMachine {
    pub(super) fn begin_rollback(&mut self, fault: Fault) -> Vec<JobEffect> {
        let op_idx = self.op_number();
        self.pending_facts.push(JobFact::RollingBack { op_idx, fault: fault.clone() });
        self.rollback_cause = Some(fault);
        self.commit(AfterCommit::Undo)
    }

    /// Returns the last step that still has to be undone: its action may have had an effect, and
    /// it has not been rolled back yet.
    ///
    /// A configuration change takes effect when the start of its step is committed. A call may have
    /// had an effect whatever its result says, and calls set an absolute state, so undoing one that
    /// had no effect is harmless. Steps that are or may be settled are skipped: undoing something
    /// that a later step depends on is worse than leaving it for the administrator.
    pub(super) fn next_step_to_undo(&self) -> Option<(usize, &StepRecord)> {
        let may_be_done = |record: &StepRecord| match &record.result {
            Some(StepResult::Done(_)) => true,
            Some(StepResult::Failed(fault)) => fault.code == FaultCode::OutcomeUnknown,
            None => false,
        };
        let cause = self.rollback_cause.as_ref();
        let is_undone = |step: &Step| cause.is_some_and(|cause| step.is_undone_after(cause));
        let ends_rollback = |record: &StepRecord| {
            record.step.undo_must_succeed && matches!(record.undone, Some(StepResult::Failed(_)))
        };
        let settles = |record: &StepRecord| {
            (record.step.settles && may_be_done(record)) || ends_rollback(record)
        };
        let n_settled = self.steps.iter().rposition(settles).map_or(0, |idx| idx + 1);
        self.steps
            .iter()
            .enumerate()
            .skip(n_settled)
            .rev()
            .find(|(_, record)| is_undone(&record.step) && record.undone.is_none())
    }

    /// Records that the call of a step certainly had no effect, so that the rollback does not wait
    /// for an unreachable node on which there is nothing to undo.
    pub(super) fn skip_undo(&mut self, seq: u32) {
        let op_idx = self.op_number();
        let Some(record) = self.steps.get_mut(seq as usize) else { return };
        if matches!(record.step.undo, Some(StepAction::Call { .. })) {
            let result = StepResult::Done(Default::default());
            record.undone = Some(result.clone());
            self.pending_facts.push(JobFact::UndoEnded { op_idx, seq, result });
        }
    }

    pub(super) fn undo_next(&mut self) -> Vec<JobEffect> {
        let next = self.next_step_to_undo().map(|(idx, record)| {
            (u32::try_from(idx).unwrap_or(u32::MAX), record.step.undo.clone())
        });
        match next {
            Some((seq, Some(StepAction::Call { .. }))) => {
                self.execute(Direction::Undo, seq, RETRY_DELAY_MIN, false)
            }
            Some((seq, _)) => {
                let op_idx = self.op_number();
                let result = StepResult::Done(Default::default());
                self.pending_facts.push(JobFact::UndoEnded { op_idx, seq, result: result.clone() });
                if let Some(record) = self.steps.get_mut(seq as usize) {
                    record.undone = Some(result);
                }
                self.commit(AfterCommit::Undo)
            }
            None => match self.rollback_cause.clone() {
                Some(fault) => self.end_failed(fault),
                None => Vec::new(),
            },
        }
    }

    /// Records the result of an undo action. A failure is logged, and the rollback continues
    /// unless the step says that its undo must succeed.
    pub(super) fn on_undone(
        &mut self,
        seq: u32,
        result: StepResult,
        now: Timestamp,
    ) -> Vec<JobEffect> {
        let op_idx = self.op_number();
        let Some(record) = self.steps.get_mut(seq as usize) else { return Vec::new() };
        record.undone = Some(result.clone());
        let name = record.step.name.clone();
        if let StepResult::Failed(fault) = &result {
            let text = format!("could not roll back '{name}': {}", fault.one_line());
            self.log(LogKind::Warning, text, now);
        }
        self.pending_facts.push(JobFact::UndoEnded { op_idx, seq, result });
        let mut effects = vec![JobEffect::SetWaitReason(None)];
        effects.extend(self.commit(AfterCommit::Undo));
        effects
    }
}
