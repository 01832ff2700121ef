//! OP_INSTANCE_REMOVE: removes an instance and its disks, or puts it into the bin.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::{AdminState, Disk, DiskDamage, Instance, MemoryId};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::InstanceRemove;
use gantry_model::rpc::calls::DiskRemove;
use gantry_model::rpc::facts::{FactQuery, Facts};
use gantry_model::units::Millis;
use serde::{Deserialize, Serialize};

use crate::async_replica::old_disks::OldDisks;
use crate::steps::guest::StrayGuest;
use crate::steps::{guest, saved_memory};
use crate::{Hook, HookEnv, HookStates, LogicalUnit, recycle_bin};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    /// The instance before the removal.
    instance: Instance,
    /// The instance's guests on nodes other than the primary.
    strays: Vec<StrayGuest>,
    replica: Option<OldDisks>,
    /// The changes that put it into the bin; empty if it is deleted at once.
    into_bin: Vec<ConfigDelta>,
}

impl LogicalUnit for InstanceRemove {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        guest::check_timeout(self.shutdown_timeout.0)
    }

    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::instance_then_node_locks(stage, state, &self.instance_name, true)
    }

    fn stops_guest(&self) -> Option<(&InstanceName, Millis)> {
        Some((&self.instance_name, self.shutdown_timeout.0))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        Ok(guest::other_node_queries(state, instance).collect())
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        crate::instance::settings::check_unprotected(instance, "remove it")?;
        super::check_serial(instance, self.serial)?;
        if !self.ignore_failures {
            guest::primary(state, instance)?;
            guest::secondary(state, instance)?;
        }
        recycle_bin::check_not_repeated(state, instance, self.use_bin)?;
        let strays = guest::find_stray_guests(state, facts, instance);
        // A guest that cannot be stopped would keep writing to the disks in the bin.
        let deletion = recycle_bin::plan_deletion(state, facts, instance, self.use_bin)
            .filter(|_| !self.ignore_failures);
        let into_bin =
            deletion.map(|deletion| recycle_bin::deltas_into_bin(state, facts, instance, deletion));
        Ok(Plan {
            into_bin: into_bin.unwrap_or_default(),
            instance: instance.as_ref().clone(),
            strays,
            replica: OldDisks::of_replica(state, facts, instance),
        })
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        // For scripts, an instance was removed when it went to the bin.
        guest::find(state, &self.instance_name)
            .ok()
            .filter(|instance| instance.deleted.is_none())?;
        let hook = Hook::for_instance("instance-remove", state, &self.instance_name)?;
        Some(Hook { pre: state.master.into_iter().collect(), ..hook })
    }

    fn hook_env(&self, states: &HookStates<'_>, _plan: &Plan) -> HookEnv {
        let timeout = self.shutdown_timeout.0.seconds();
        states.instance(&self.instance_name).set("SHUTDOWN_TIMEOUT", timeout)
    }

    /// Nothing can be rolled back once the guest has stopped. The instance is marked down first, so
    /// that an interrupted removal leaves an instance that is not restarted and can be removed
    /// again. As in Ganeti, a successful removal logs nothing.
    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let instance = &plan.instance;
        let mut steps = Vec::from_iter(saved_memory::give_up_step(instance));
        if instance.admin_state == AdminState::Up {
            steps.push(guest::mark_down_step(instance));
        }
        let stop_guest = guest::stop_step(instance, self.shutdown_timeout.0, self.ignore_failures);
        steps.push(stop_guest.with_failure_hint(GUEST_HINT));
        let stop = |stray| guest::stop_stray_step(instance, stray, self.shutdown_timeout.0);
        steps.extend(
            plan.strays
                .iter()
                .map(stop)
                .map(|step| step.may_fail_if(self.ignore_failures).with_failure_hint(GUEST_HINT)),
        );
        if let Some(suspension) = instance.suspension {
            steps.push(saved_memory::discard_step(instance, suspension.memory()));
        }
        if !plan.into_bin.is_empty() {
            let name = format!("put instance {} into the bin", instance.name);
            let step = Step::new(name, StepAction::Config(plan.into_bin.clone()));
            let hint = format!(" - INFO: `gantry bin restore {}` brings it back", instance.name);
            steps.push(step.with_message(hint));
            return steps;
        }
        // Nobody must restore what an interrupted purge leaves of it.
        if instance.deleted.is_some() {
            let disks = instance.disks.iter().map(|disk| disk.uuid).collect();
            let change = InstanceChange::DiskDamage { disks, damage: Some(DiskDamage::Lost) };
            let mark =
                ConfigDelta::InstanceChange { instance: instance.uuid, expected: None, change };
            steps.push(Step::new("mark the disks as lost", StepAction::change(mark)));
        }
        for snapshot in &instance.snapshots {
            if snapshot.memory_on == Some(instance.primary) {
                steps.push(saved_memory::discard_step(instance, MemoryId::Snapshot(snapshot.uuid)));
            }
        }
        steps
            .extend(instance.disks.iter().flat_map(|disk| remove_disk_steps(instance, disk, self)));
        let name = format!("remove instance {}", instance.name);
        let mut deltas = vec![ConfigDelta::InstanceRemove { instance: instance.uuid }];
        deltas.extend(plan.replica.iter().flat_map(OldDisks::deltas));
        steps.push(Step::new(name, StepAction::Config(deltas)));
        steps.extend(plan.replica.iter().flat_map(|old| old.replica_removal_steps(instance, done)));
        guest::release_nodes_of_shared_disks(instance, &mut steps);
        steps
    }
}

const GUEST_HINT: &str =
    "--ignore-failures removes the instance anyway, but its guest may keep running";
const DISK_HINT: &str = "--ignore-failures removes the instance anyway, and leaves the disk behind";

/// Returns the steps that remove a disk from each node that stores it.
fn remove_disk_steps(
    instance: &Instance,
    disk: &Disk,
    op: &InstanceRemove,
) -> impl Iterator<Item = Step> {
    let ignored = op.ignore_failures;
    let index = disk.index;
    let primary = instance.primary;
    instance.nodes().map(move |node| {
        let name = if node == primary {
            format!("remove disk {index}")
        } else {
            format!("remove the replica of disk {index}")
        };
        Step::new(
            name,
            StepAction::call(
                node,
                DiskRemove { disk: instance.volume(disk, node), undoes_creation: false },
            ),
        )
        .may_fail_if(ignored)
        .with_failure_hint(DISK_HINT)
    })
}

#[cfg(test)]
mod tests;
