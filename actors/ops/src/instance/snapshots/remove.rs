//! OP_INSTANCE_REMOVE_SNAPSHOT: deletes a snapshot. Ganeti has no such opcode.

use gantry_engine::automation::next_expired_snapshot;
use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::SnapshotState;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::InstanceRemoveSnapshot;
use gantry_model::rpc::calls::SnapshotAction;
use gantry_model::rpc::facts::Facts;
use serde::{Deserialize, Serialize};

use super::SnapshotPlan;
use crate::LogicalUnit;
use crate::steps::disk_damage::check_not_reverting;
use crate::steps::guest;

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    target: SnapshotPlan,
    /// The secondary node, unless it is offline. It then keeps its copy, which `verify` reports.
    secondary: Option<NodeUuid>,
}

impl LogicalUnit for InstanceRemoveSnapshot {
    /// `None` if a scheduled removal is no longer wanted.
    type Plan = Option<Plan>;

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
        let secondary = guest::online_secondary(state, instance).map(|node| node.uuid);
        Ok(Some(Plan { target: plan, secondary }))
    }

    fn steps(&self, plan: &Self::Plan, _done: &[StepRecord]) -> Vec<Step> {
        let Some(Plan { target, secondary }) = plan else { return Vec::new() };
        let remove = |name: String, node| {
            Step::new(name, target.call_on(node, SnapshotAction::Remove))
                .with_failure_hint(
                    "--ignore-failures forgets the snapshot, and leaves its data behind",
                )
                .may_fail_if(self.ignore_failures)
        };
        let name = format!("remove snapshot {}", target.snapshot.name);
        let on_secondary =
            secondary.map(|node| remove(format!("{name} on the secondary node"), node));
        let mut steps = vec![
            target.mark_step(SnapshotState::Incomplete),
            remove(name, target.instance.primary),
        ];
        steps.extend(on_secondary);
        steps.push(target.forget_step());
        steps
    }
}
