//! Lets other jobs use a node while the check of a start waits for slow or hanging storage.
//!
//! The job releases the node's resource lock and keeps waiting. Facts that were gathered without
//! the lock may reject the opcode, but never lead to a plan: the job takes the lock again and
//! repeats the check. Nothing is committed, because locks enter the log only with the plan.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::locks::{LockChange, LockLevel};
use gantry_model::jobs::steps::PlanRecord;
use gantry_model::opcodes::OpCode;

use super::machine::{CheckAttempt, JobMachine};
use super::protocol::JobEffect;

impl JobMachine {
    /// Whether [`super::JobEvent::GatheringIsSlow`] would release a lock.
    #[must_use]
    pub fn can_release_node(&self) -> bool {
        let is_start = self.op().is_some_and(|request| {
            matches!(request.op, OpCode::InstanceStartup(_) | OpCode::InstanceReboot(_))
        });
        is_start
            && self.check_attempt == CheckAttempt::First
            && self.held.iter().any(|(name, _)| name.level == LockLevel::NodeRes)
    }

    pub(super) fn on_slow_gathering(&mut self) -> Vec<JobEffect> {
        if !self.can_release_node() {
            return Vec::new();
        }
        self.check_attempt = CheckAttempt::Unlocked;
        let mut changes = Vec::new();
        for (name, mode) in std::mem::take(&mut self.held) {
            if name.level == LockLevel::NodeRes {
                changes.push((name, LockChange::Release));
            } else {
                self.held.push((name, mode));
            }
        }
        vec![JobEffect::ReleaseEarly(changes)]
    }

    /// Handles the result of a check that has released the node. Only free memory depends on that
    /// lock, so any other fault is final.
    pub(super) fn on_checked_unlocked(
        &mut self,
        checked: Result<PlanRecord, Fault>,
    ) -> Vec<JobEffect> {
        if let Err(fault) = checked
            && fault.code != FaultCode::InsufficientResources
        {
            return self.fail(fault);
        }
        self.check_attempt = CheckAttempt::Repeated;
        // The locks that the job still holds are granted at once.
        self.declare_first_locks()
    }
}
