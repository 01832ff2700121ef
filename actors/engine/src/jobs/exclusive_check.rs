//! Repeats a check under an exclusive lock on the node's resources, if its plan needs that.
//!
//! Starts share that lock, and only the node's answer shows whether they compete for memory. The
//! job releases the shared lock before it asks for the exclusive one, because two jobs that upgrade
//! the same lock would deadlock. Nothing is committed, because locks enter the log with the plan.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::locks::{LockChange, LockLevel, LockMode, LockName};
use gantry_model::jobs::steps::PlanRecord;
use gantry_model::opcodes::OpCode;

use super::machine::JobMachine;
use super::protocol::JobEffect;

impl JobMachine {
    /// The resource locks that the job holds in shared mode.
    fn shared_node_locks(&self) -> impl Iterator<Item = &LockName> {
        self.held
            .iter()
            .filter(|(name, mode)| name.level == LockLevel::NodeRes && *mode == LockMode::Shared)
            .map(|(name, _)| name)
    }

    /// Whether the check ran under a shared lock, and its result needs the exclusive one.
    pub(super) fn must_check_exclusively(&self, checked: &Result<PlanRecord, Fault>) -> bool {
        let is_start =
            self.op().is_some_and(|request| matches!(request.op, OpCode::InstanceStartup(_)));
        let needs_exclusive_node = match checked {
            Ok(plan) => plan.needs_exclusive_node,
            // A guest that another job is starting counts twice if it has taken its memory and
            // the node does not list it yet.
            Err(fault) => is_start && fault.code == FaultCode::InsufficientResources,
        };
        needs_exclusive_node && self.shared_node_locks().next().is_some()
    }

    pub(super) fn check_again_exclusively(&mut self) -> Vec<JobEffect> {
        self.needs_exclusive_node = true;
        self.declare_first_locks()
    }

    /// Changes the declared locks of a stage so that the job ends up with the node to itself.
    ///
    /// The release is part of the first stage, which names no resource lock and is granted at once.
    /// As a separate message it could be lost, or arrive after the exclusive lock is granted.
    pub(super) fn make_node_exclusive(&self, changes: &mut Vec<(LockName, LockChange)>) {
        for (name, change) in changes.iter_mut() {
            if name.level == LockLevel::NodeRes {
                *change = LockChange::Hold(LockMode::Exclusive);
            }
        }
        changes.extend(self.shared_node_locks().map(|name| (name.clone(), LockChange::Release)));
    }
}
