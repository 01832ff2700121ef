//! The part of the job machine that executes a step and handles its result.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::LogKind;
use gantry_model::jobs::steps::{Direction, Step, StepAction, StepId, StepResult};
use gantry_model::messages::WaitReason;
use gantry_model::rpc::calls::{CallAnswer, CallOutcome, ImageAnswer};
use gantry_model::units::{Millis, Timestamp};

use super::machine::{JobMachine, Phase, cancel_fault};
use super::protocol::{CallEnd, JobEffect, RETRY_DELAY_MAX};
use crate::state::JobFact;

impl JobMachine {
    /// Executes a step's action or undo by sending its call or starting its wait. A wait restarts
    /// from the beginning after a crash.
    pub(super) fn execute(
        &mut self,
        direction: Direction,
        seq: u32,
        pause: Millis,
        uncertain: bool,
    ) -> Vec<JobEffect> {
        self.phase = Phase::Executing { direction, seq, pause, uncertain };
        match self.action(direction, seq) {
            Some(StepAction::Call { node, call }) => {
                let step = self.step_id(direction, seq);
                let call = JobEffect::Call { step, node: *node, call: call.clone() };
                let abort = match direction {
                    Direction::Forward if self.cancel => self.abort_guest_shutdown(seq),
                    Direction::Forward | Direction::Undo => None,
                };
                [call].into_iter().chain(abort).collect()
            }
            Some(StepAction::Wait { duration }) => vec![JobEffect::Wait(*duration)],
            Some(StepAction::AwaitMembership { node, in_service }) => {
                vec![
                    JobEffect::SetWaitReason(self.step_wait_reason(seq)),
                    JobEffect::AwaitRaftMember { node: *node, in_service: *in_service },
                ]
            }
            Some(&StepAction::Await(what)) => {
                vec![JobEffect::SetWaitReason(self.step_wait_reason(seq)), JobEffect::Await(what)]
            }
            Some(StepAction::Config(_)) | None => vec![JobEffect::Wait(Millis(0))],
        }
    }

    /// Returns the effect that aborts step `seq` if it waits for a guest to shut down. A cancel
    /// interrupts nothing else: all other calls run to completion.
    pub(super) fn abort_guest_shutdown(&self, seq: u32) -> Option<JobEffect> {
        let (node, instance) = self.action(Direction::Forward, seq)?.awaits_guest()?;
        let step = self.step_id(Direction::Forward, seq);
        Some(JobEffect::AbortGuestShutdown { step, node, instance })
    }

    /// Returns the fault with which the opcode must fail after this step result, if any.
    pub(super) fn fatal_fault(&self, step: &Step, result: &StepResult) -> Option<Fault> {
        match result {
            // The job is canceled, and the next step would only poll the same unfinished work.
            StepResult::Done(CallOutcome {
                answer:
                    Some(CallAnswer::Image(ImageAnswer::Downloading) | CallAnswer::Unfinished(_)),
                ..
            }) if self.cancel && step.action.is_polled() => Some(cancel_fault(self.id)),
            StepResult::Done(_) => None,
            StepResult::Failed(fault) if fault.code == FaultCode::Canceled => {
                let mut canceled = cancel_fault(self.id);
                canceled.chain = vec![step.name.clone(), fault.one_line()];
                Some(canceled)
            }
            StepResult::Failed(fault) if step.may_fail || (step.is_retried && fault.retryable) => {
                None
            }
            StepResult::Failed(fault) => {
                let mut fault = fault.clone();
                if let Some(hint) = &step.failure_hint {
                    fault.message = format!("{}; {hint}", fault.message);
                }
                Some(fault)
            }
        }
    }

    fn step_wait_reason(&self, seq: u32) -> Option<WaitReason> {
        self.steps
            .get(seq as usize)
            .map(|record| WaitReason::Step { name: record.step.name.clone() })
    }

    pub(super) fn action(&self, direction: Direction, seq: u32) -> Option<&StepAction> {
        let step = &self.steps.get(seq as usize)?.step;
        match direction {
            Direction::Forward => Some(&step.action),
            Direction::Undo => step.undo.as_ref(),
        }
    }

    /// Whether the action ends with [`CallEnd`] rather than with a timer.
    pub(super) fn expects_answer(&self, direction: Direction, seq: u32) -> bool {
        let action = self.action(direction, seq);
        matches!(
            action,
            Some(
                StepAction::Call { .. } | StepAction::AwaitMembership { .. } | StepAction::Await(_)
            )
        )
    }

    pub(super) fn step_id(&self, direction: Direction, seq: u32) -> StepId {
        StepId { job: self.id, op_idx: self.op_number(), seq, direction }
    }

    pub(super) fn on_call_ended(
        &mut self,
        direction: Direction,
        seq: u32,
        pause: Millis,
        uncertain: bool,
        result: CallEnd,
        now: Timestamp,
    ) -> Vec<JobEffect> {
        let (fault, uncertain) = match result {
            CallEnd::Done(outcome) => {
                return self.on_executed(direction, seq, StepResult::Done(outcome), now);
            }
            CallEnd::Failed(fault) if fault.code == FaultCode::StaleToken => {
                return self.on_stale_token(direction, seq, fault, now);
            }
            CallEnd::TimedOut(fault) if direction == Direction::Forward && self.may_fail(seq) => {
                return self.on_executed(direction, seq, StepResult::Failed(fault), now);
            }
            CallEnd::Failed(fault) => {
                return self.on_executed(direction, seq, StepResult::Failed(fault), now);
            }
            // An action that was never sent may fail right away; an undo has to be retried.
            CallEnd::NotSent(fault) | CallEnd::NodeOff(fault)
                if direction == Direction::Forward && !uncertain =>
            {
                self.skip_undo(seq);
                return self.on_executed(direction, seq, StepResult::Failed(fault), now);
            }
            // An earlier attempt may have taken effect, whatever happened to the last one.
            CallEnd::NodeOff(fault) | CallEnd::Abandoned(fault) => {
                let fault = Fault { code: FaultCode::OutcomeUnknown, ..fault };
                return self.on_executed(direction, seq, StepResult::Failed(fault), now);
            }
            CallEnd::NotSent(fault) => (fault, uncertain),
            CallEnd::Unknown(fault) | CallEnd::TimedOut(fault) => (fault, true),
        };
        if direction == Direction::Forward && self.should_stop_retrying(seq, pause) {
            return self.on_executed(direction, seq, StepResult::Failed(fault), now);
        }
        let next_pause = Millis((pause.0 * 2).min(RETRY_DELAY_MAX.0));
        self.phase = Phase::RetryingCall { direction, seq, pause: next_pause, uncertain };
        vec![
            JobEffect::SetWaitReason(Some(WaitReason::Retry { error: fault.one_line() })),
            JobEffect::Wait(pause),
        ]
    }

    /// Whether to stop retrying an unresponsive node. A step that may fail is not worth holding the
    /// job's locks for, and a node that is leaving the cluster may never come back.
    pub(super) fn should_stop_retrying(&self, seq: u32, pause: Millis) -> bool {
        pause >= RETRY_DELAY_MAX && self.may_fail(seq)
    }

    pub(super) fn may_fail(&self, seq: u32) -> bool {
        self.steps.get(seq as usize).is_some_and(|record| record.step.may_fail)
    }

    /// Handles a node's claim that a later master term or job attempt has taken over. The log has
    /// the last word: if it has confirmed this attempt since, the node is wrong and the step fails.
    pub(super) fn on_stale_token(
        &mut self,
        direction: Direction,
        seq: u32,
        mut fault: Fault,
        now: Timestamp,
    ) -> Vec<JobEffect> {
        let is_node_call = matches!(self.action(direction, seq), Some(StepAction::Call { .. }));
        if !(self.is_confirmed && is_node_call) {
            return self.abandon(fault);
        }
        fault.code = FaultCode::EnvironmentError;
        self.on_executed(direction, seq, StepResult::Failed(fault), now)
    }

    pub(super) fn on_executed(
        &mut self,
        direction: Direction,
        seq: u32,
        result: StepResult,
        now: Timestamp,
    ) -> Vec<JobEffect> {
        if direction == Direction::Undo {
            return self.on_undone(seq, result, now);
        }
        let op_idx = self.op_number();
        self.pending_facts.push(JobFact::StepEnded { op_idx, seq, result: result.clone() });
        let Some(record) = self.steps.get_mut(seq as usize) else { return Vec::new() };
        record.result = Some(result.clone());
        let name = record.step.name.clone();
        let record = self.steps.get(seq as usize);
        let fatal = record.and_then(|record| self.fatal_fault(&record.step, &result));
        match result {
            StepResult::Done(outcome) => {
                for note in outcome.notes {
                    self.log(LogKind::Info, note, now);
                }
                if let Some(progress) = outcome.progress {
                    self.pending_facts.push(JobFact::progress(op_idx, now, *progress));
                }
                for warning in outcome.warnings {
                    self.log(LogKind::Warning, warning, now);
                }
            }
            StepResult::Failed(fault) if fatal.is_none() => {
                self.log(LogKind::Warning, format!("{name}: {}", fault.one_line()), now);
            }
            StepResult::Failed(_) => {}
        }
        let mut effects = vec![JobEffect::SetWaitReason(None)];
        effects.extend(match self.replay_fault.take().or(fatal) {
            Some(fault) => self.fail(fault),
            None => self.decide(),
        });
        effects
    }
}
