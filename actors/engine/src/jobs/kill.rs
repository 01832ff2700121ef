//! Ends an opcode that has begun, for `gnt-job cancel --kill`.
//!
//! A step fails as if its node could not be reached, which every logical unit must survive anyway,
//! and the opcode is rolled back. A call that may change something is never left behind: the job
//! keeps its locks until the call has ended.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::{Direction, Step, StepAction, StepResult};
use gantry_model::opcodes::OpCode;
use gantry_model::rpc::calls::NodeCall;
use gantry_model::units::Timestamp;

use super::machine::{JobMachine, Phase};
use super::protocol::JobEffect;

impl JobMachine {
    pub(super) fn on_kill(&mut self, now: Timestamp) -> Vec<JobEffect> {
        self.kill = true;
        let effects = self.on_cancel();
        match self.phase {
            Phase::Executing { direction: Direction::Forward, seq, .. }
                if self.can_kill_at(seq)
                    && self.action(Direction::Forward, seq).is_some_and(is_delay) =>
            {
                self.fail_killed_step(seq, now)
            }
            _ => effects,
        }
    }

    /// Whether a rollback from step `seq` restores everything. If not, stopping would leave half
    /// the work, such as an instance with some of its disks.
    pub(super) fn can_kill_at(&self, seq: u32) -> bool {
        // The steps that fill a new disk need no undo, because the disk is removed.
        let is_creation =
            self.op().is_some_and(|request| matches!(request.op, OpCode::InstanceCreate(_)));
        let is_reversible = |step: &Step| match step.undo {
            Some(_) => !step.undo_if_canceled,
            None => is_creation || is_delay(&step.action) || runs_hooks(&step.action),
        };
        let mut steps = self.steps.iter().map(|record| &record.step);
        !self.may_fail(seq)
            && steps.clone().take(seq as usize).all(is_reversible)
            && steps.all(|step| !step.settles)
    }

    /// Fails a step that has had no effect.
    pub(super) fn fail_killed_step(&mut self, seq: u32, now: Timestamp) -> Vec<JobEffect> {
        let fault = Fault::new(FaultCode::EnvironmentError, format!("job {} was killed", self.id));
        self.skip_undo(seq);
        self.on_executed(Direction::Forward, seq, StepResult::Failed(fault), now)
    }
}

fn is_delay(action: &StepAction) -> bool {
    match action {
        StepAction::Wait { .. } => true,
        StepAction::Call { call, .. } => matches!(**call, NodeCall::NodeDelay(_)),
        _ => false,
    }
}

fn runs_hooks(action: &StepAction) -> bool {
    matches!(action, StepAction::Call { call, .. } if matches!(**call, NodeCall::NodeRunHooks(_)))
}
