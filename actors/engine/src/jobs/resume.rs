//! Resumes a job from its journal after a crash or a leader change.
//!
//! A call may still be running on a node that follows the old leader. Before the job continues or
//! rolls back, it sends that node the current master term, and the node returns the call's result.
//! If the node has no result, the job resends the call with the same step ID, which resolves it.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Direction, StepAction, StepRecord, StepResult};
use gantry_model::messages::WaitReason;
use gantry_model::units::{Millis, Timestamp};

use super::machine::{JobMachine, Phase};
use super::protocol::{JobEffect, RETRY_DELAY_MAX, RETRY_DELAY_MIN};

impl JobMachine {
    pub(super) fn begin_or_resume(&mut self, now: Timestamp) -> Vec<JobEffect> {
        if !self.began {
            return self.begin_op(now);
        }
        if self.rollback_cause.is_some() {
            return match self.open_call() {
                Some(_) => self.install_term(RETRY_DELAY_MIN),
                None => self.undo_next(),
            };
        }
        self.phase = Phase::Replaying;
        vec![JobEffect::Replay { op_idx: self.op_number() }]
    }

    pub(super) fn on_replayed(&mut self, replayed: Result<(), Fault>) -> Vec<JobEffect> {
        if self.open_call().is_some() {
            self.replay_fault = replayed.err();
            return self.install_term(RETRY_DELAY_MIN);
        }
        if let Err(fault) = replayed {
            return self.fail(fault);
        }
        let seq = u32::try_from(self.steps.len().saturating_sub(1)).unwrap_or(u32::MAX);
        match self.steps.last() {
            None => self.decide(),
            Some(StepRecord { result: None, .. }) => {
                self.execute(Direction::Forward, seq, RETRY_DELAY_MIN, false)
            }
            Some(StepRecord { step, result: Some(result), .. }) => {
                match self.fatal_fault(step, result) {
                    Some(fault) => self.fail(fault),
                    None => self.decide(),
                }
            }
        }
    }

    /// Sends the master term to the node with the open call. `pause` is the delay before a retry.
    pub(super) fn install_term(&mut self, pause: Millis) -> Vec<JobEffect> {
        let Some((direction, seq, node)) = self.open_call() else { return Vec::new() };
        self.phase = Phase::InstallingTerm { pause };
        vec![JobEffect::InstallTerm { node, step: self.step_id(direction, seq) }]
    }

    pub(super) fn on_term_installed(
        &mut self,
        pause: Millis,
        result: Result<Option<StepResult>, Fault>,
        now: Timestamp,
    ) -> Vec<JobEffect> {
        let Some((direction, seq, _)) = self.open_call() else { return Vec::new() };
        match result {
            Ok(Some(result)) => self.on_executed(direction, seq, result, now),
            // The call may have started in the old master term; the node deduplicates by step ID.
            Ok(None) => self.execute(direction, seq, RETRY_DELAY_MIN, true),
            Err(fault) if fault.code == FaultCode::StaleToken => {
                self.on_stale_token(direction, seq, fault, now)
            }
            Err(fault)
                if direction == Direction::Forward && self.should_stop_retrying(seq, pause) =>
            {
                self.on_executed(direction, seq, StepResult::Failed(fault), now)
            }
            Err(fault) => {
                let next_pause = Millis((pause.0 * 2).min(RETRY_DELAY_MAX.0));
                self.phase = Phase::RetryingInstall { pause: next_pause };
                vec![
                    JobEffect::SetWaitReason(Some(WaitReason::Retry { error: fault.one_line() })),
                    JobEffect::Wait(pause),
                ]
            }
        }
    }

    /// The call that may be running on a node: the last step's action or, during a rollback, the
    /// next undo.
    fn open_call(&self) -> Option<(Direction, u32, NodeUuid)> {
        let (direction, seq, action) = if self.rollback_cause.is_some() {
            let (idx, record) = self.next_step_to_undo()?;
            (Direction::Undo, idx, record.step.undo.as_ref()?)
        } else {
            let record = self.steps.last().filter(|record| record.result.is_none())?;
            (Direction::Forward, self.steps.len() - 1, &record.step.action)
        };
        match action {
            StepAction::Call { node, .. } => Some((direction, u32::try_from(seq).ok()?, *node)),
            StepAction::Config(_)
            | StepAction::Wait { .. }
            | StepAction::AwaitMembership { .. }
            | StepAction::Await(_) => None,
        }
    }
}
