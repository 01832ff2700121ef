//! OP_INSTANCE_REMOVE_SNAPSHOT: deletes a snapshot. Ganeti has no such opcode.

use gantry_engine::automation::next_expired_snapshot;
use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::SnapshotState;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::InstanceRemoveSnapshot;
use gantry_model::rpc::calls::SnapshotAction;
use gantry_model::rpc::facts::Facts;

use super::SnapshotPlan;
use crate::LogicalUnit;
use crate::steps::disk_damage::check_not_reverting;
use crate::steps::guest;

impl LogicalUnit for InstanceRemoveSnapshot {
    /// `None` if a scheduled removal is no longer wanted.
    type Plan = Option<SnapshotPlan>;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::instance_lock(state, &self.instance_name)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Self::Plan, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        // The schedule, the retention or the snapshot may have changed while the job was queued.
        if self.scheduled {
            let expired = next_expired_snapshot(instance, facts.now);
            if expired.is_none_or(|snapshot| snapshot.name != self.snapshot_name) {
                return Ok(None);
            }
        }
        let plan = SnapshotPlan::find(instance, &self.snapshot_name)?;
        if !self.ignore_failures {
            guest::primary(state, instance)?;
            if plan.snapshot.state == SnapshotState::Reverting {
                check_not_reverting(instance)?;
            }
        }
        Ok(Some(plan))
    }

    fn steps(&self, plan: &Self::Plan, _done: &[StepRecord]) -> Vec<Step> {
        let Some(plan) = plan else { return Vec::new() };
        let name = format!("remove snapshot {}", plan.snapshot.name);
        let remove = Step::new(name, plan.call(SnapshotAction::Remove)).with_failure_hint(
            "--ignore-failures forgets the snapshot, and leaves its data behind",
        );
        let mark = plan.mark_step(SnapshotState::Incomplete);
        vec![mark, remove.may_fail_if(self.ignore_failures), plan.forget_step()]
    }
}
