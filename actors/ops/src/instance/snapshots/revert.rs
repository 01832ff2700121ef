//! OP_INSTANCE_REVERT_SNAPSHOT: reverts an instance to a snapshot. Ganeti has no such opcode.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::SnapshotState::{Ready, Reverting};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::InstanceRevertSnapshot;
use gantry_model::rpc::calls::SnapshotAction;
use gantry_model::rpc::facts::{FactQuery, Facts};

use super::SnapshotPlan;
use crate::steps::disk_damage::check_not_reverting;
use crate::steps::growth::check_finished;
use crate::steps::guest;
use crate::steps::machine::{next_generation, with_identity};
use crate::{Hook, HookEnv, HookStates, LogicalUnit, log_entry};

impl LogicalUnit for InstanceRevertSnapshot {
    type Plan = SnapshotPlan;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::instance_lock(state, &self.instance_name)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        guest::all_guest_queries(state, guest::find(state, &self.instance_name)?)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<SnapshotPlan, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        crate::instance::settings::check_unprotected(instance, "revert it")?;
        let mut plan = SnapshotPlan::find(instance, &self.snapshot_name)?;
        plan.check_readable()?;
        // This revert supersedes an interrupted one if it covers all of that one's disks.
        let reverted_disks = &plan.snapshot.disks;
        for snapshot in &mut plan.instance.snapshots {
            if snapshot.state == Reverting
                && snapshot.disks.iter().all(|id| reverted_disks.contains(id))
            {
                snapshot.state = Ready;
            }
        }
        check_not_reverting(&plan.instance)?;
        check_finished(instance)?;
        guest::check_stopped(state, facts, instance, "revert it")?;
        let mut identity = next_generation(instance, facts);
        // cloud-init compares its id with the one that it has stored on the system's disk.
        if instance.disks.first().is_some_and(|disk| plan.snapshot.disks.contains(&disk.uuid)) {
            identity.cloud_init_id = plan.snapshot.cloud_init_id;
        }
        plan.instance.machine.identity = identity;
        Ok(plan)
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&SnapshotPlan>) -> Option<Hook> {
        Hook::for_instance("instance-revert-snapshot", state, &self.instance_name)
    }

    fn hook_env(&self, states: &HookStates<'_>, plan: &SnapshotPlan) -> HookEnv {
        states.instance(&self.instance_name).set("SNAPSHOT_NAME", &plan.snapshot.name)
    }

    /// Nothing is rolled back, because the old content is lost once the first disk is reverted.
    fn steps(&self, plan: &SnapshotPlan, _done: &[StepRecord]) -> Vec<Step> {
        let SnapshotPlan { instance, snapshot } = plan;
        let newer = instance.disks.iter().filter(|disk| !snapshot.disks.contains(&disk.uuid));
        let note =
            |index| format!(" - INFO: Disk {index} is newer than the snapshot, and stays as it is");
        let notes: Vec<_> = newer.map(|disk| note(disk.index)).collect();
        let revert = plan.call(SnapshotAction::Revert { owner: instance.name.clone() });
        let mark =
            with_identity(plan.mark_step(Reverting), instance.uuid, instance.machine.identity);
        let mut steps = vec![
            Step::new(
                format!("check snapshot {}", snapshot.name),
                plan.call(SnapshotAction::Check),
            ),
            mark.with_optional_message(log_entry(&notes)),
            Step::new(format!("revert to snapshot {}", snapshot.name), revert),
            plan.mark_step(Ready),
        ];
        steps.extend(crate::steps::disk_damage::clear_step(instance, &snapshot.disks));
        steps
    }
}
