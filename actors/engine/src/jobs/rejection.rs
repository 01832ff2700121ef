//! Handles log entries of a job that the log rejects.
//!
//! A rejected entry has changed nothing. The same entry would be rejected again, so the job must
//! find another way to end.

use gantry_model::errors::{Fault, FaultCode, FaultDetail};
use gantry_model::jobs::steps::{StepAction, StepResult};
use gantry_model::units::Timestamp;

use super::machine::{AfterCommit, JobMachine};
use super::protocol::JobEffect;
use crate::state::JobFact;

impl JobMachine {
    /// Handles a rejected entry. A stale token means that another attempt of the job has taken
    /// over. Any other rejection is a failure of the proposed change.
    pub(super) fn on_rejected(
        &mut self,
        after: AfterCommit,
        fault: Fault,
        now: Timestamp,
    ) -> Vec<JobEffect> {
        if fault.code == FaultCode::StaleToken {
            return self.abandon(fault);
        }
        // A cancel or another job's claim was committed first, so the opcode never began.
        let lacks_quota = matches!(fault.detail.as_deref(), Some(FaultDetail::ClaimRefused(_)));
        if (fault.code == FaultCode::Canceled || lacks_quota) && !self.began {
            self.plan = None;
            self.steps.clear();
            self.reduced_locks = None;
            self.batch = None;
            self.committing_facts.clear();
            return self.end_failed(fault);
        }
        // Retry a batch step by step to find the step at fault.
        if let Some(effects) =
            self.split_batch(matches!(after, AfterCommit::Execute { .. } | AfterCommit::Decide))
        {
            return effects;
        }
        let mut facts = std::mem::take(&mut self.committing_facts);
        match after {
            // The whole entry is lost, but only the start of the step was at fault.
            AfterCommit::Execute { .. } | AfterCommit::Decide => {
                self.steps.pop();
                facts.retain(|fact| !matches!(fact, JobFact::StepBegan { .. }));
                self.cancel_early_release(&mut facts);
                self.pending_facts = facts;
                self.fail(fault)
            }
            AfterCommit::Undo => self.on_undo_rejected(facts, fault, now),
            // Drop informational facts, which must not keep the opcode from ending.
            AfterCommit::NextOp { ok: true } => {
                facts.retain(|fact| {
                    matches!(fact, JobFact::StepEnded { .. } | JobFact::UndoEnded { .. })
                });
                self.pending_facts = facts;
                self.fail(fault)
            }
            // The job has already ended: it was canceled before its start was committed.
            AfterCommit::NextOp { ok: false }
                if matches!(fault.code, FaultCode::WrongState | FaultCode::UnknownEntity) =>
            {
                self.end()
            }
            AfterCommit::NextOp { ok: false } => self.end_with_minimal_entry(&facts, fault),
        }
    }

    /// Ends the opcode with a minimal entry that contains only the fault. Proposing the rejected
    /// facts again would fail again, and the job would keep its locks forever.
    fn end_with_minimal_entry(&mut self, rejected: &[JobFact], rejection: Fault) -> Vec<JobEffect> {
        let is_minimal = |fact: &JobFact| {
            matches!(fact, JobFact::OpEnded { result: None, .. } | JobFact::Locks(_))
        };
        if rejected.iter().all(is_minimal) {
            return self.abandon(rejection);
        }
        let cause = rejected.iter().find_map(|fact| match fact {
            JobFact::OpEnded { fault, .. } => fault.clone(),
            _ => None,
        });
        let mut fault =
            cause.or_else(|| self.rollback_cause.clone()).unwrap_or_else(|| rejection.clone());
        if fault != rejection {
            let text =
                format!("the log rejected the rest of the job's record: {}", rejection.message);
            fault.chain.push(text);
        }
        self.end_failed(fault)
    }

    /// Records a rejected configuration undo as failed and continues with the remaining undos.
    fn on_undo_rejected(
        &mut self,
        mut facts: Vec<JobFact>,
        fault: Fault,
        now: Timestamp,
    ) -> Vec<JobEffect> {
        let rejected = facts.iter().position(|fact| match fact {
            JobFact::UndoEnded { seq, result: StepResult::Done(_), .. } => {
                let record = self.steps.get(*seq as usize);
                record.is_some_and(|record| matches!(record.step.undo, Some(StepAction::Config(_))))
            }
            _ => false,
        });
        let Some(JobFact::UndoEnded { seq, .. }) = rejected.map(|idx| facts.remove(idx)) else {
            let n_facts = facts.len();
            facts.retain(|fact| !matches!(fact, JobFact::Log { .. }));
            if facts.len() == n_facts {
                return self.end_with_minimal_entry(&facts, fault);
            }
            // Log lines must not block the rest of the rollback.
            self.pending_facts = facts;
            return self.commit(AfterCommit::Undo);
        };
        self.pending_facts = facts;
        self.on_undone(seq, StepResult::Failed(fault), now)
    }
}
