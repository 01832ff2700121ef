//! OP_INSTANCE_REVERT_SNAPSHOT: reverts an instance to a snapshot. Ganeti has no such opcode.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::config::SnapshotState::{Ready, Reverting};
use gantry_model::config::running::Grants;
use gantry_model::config::{GuestSpec, MemoryId, Suspension};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::InstanceRevertSnapshot;
use gantry_model::params::HvParams;
use gantry_model::rpc::calls::{MemoryAction, SnapshotAction};
use gantry_model::rpc::facts::{FactQuery, Facts};
use serde::{Deserialize, Serialize};

use super::SnapshotPlan;
use crate::steps::disk_damage::check_not_reverting;
use crate::steps::growth::check_finished;
use crate::steps::machine::{next_generation, with_identity};
use crate::steps::{guest, saved_memory};
use crate::{Hook, HookEnv, HookStates, LogicalUnit, log_entry, wrong_state};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    target: SnapshotPlan,
    /// Set if the instance ends up suspended, with the snapshot's memory.
    suspension: Option<Suspension>,
}

/// Checks that the guest can continue from the snapshot's memory once the disks are reverted.
fn check_memory(state: &ClusterState, facts: &Facts, target: &SnapshotPlan) -> Result<(), Fault> {
    let SnapshotPlan { instance, snapshot } = target;
    let name = &snapshot.name;
    if let Some(node) = snapshot.memory_on.filter(|node| *node != instance.primary) {
        let node = state.name_of_node(node);
        return Err(wrong_state(format!("the memory of snapshot {name} is on node {node}")));
    }
    // What an earlier guest was allowed to keep until its next boot may belong to others by now.
    let configured = Instance { grants: Grants::default(), ..instance.clone() };
    let spec =
        saved_memory::spec_to_load(state, facts, &configured, MemoryId::Snapshot(snapshot.uuid))?;
    let counted = instance.beparams.apply_to(&guest::cluster(state)?.beparams);
    let is_larger = spec.vcpus > counted.vcpus || spec.memory.0 > counted.maxmem.into();
    if is_larger && instance.settings.project.is_some() {
        return Err(wrong_state(format!(
            "the guest of snapshot {name} has {} CPU(s) and {}, which its project's quota would \
             not count; first give the instance that much",
            spec.vcpus, spec.memory
        )));
    }
    check_isos(state, instance, &spec)?;
    if spec.disks.iter().any(|disk| !snapshot.disks.contains(&disk.uuid)) {
        return Err(wrong_state(format!("snapshot {name} lacks a disk that its guest had")));
    }
    Ok(())
}

/// A member must not get back an ISO that the instance has lost and its project may not use.
fn check_isos(state: &ClusterState, instance: &Instance, saved: &GuestSpec) -> Result<(), Fault> {
    let Some(project) = &instance.settings.project else { return Ok(()) };
    let project = state.find_project(project)?;
    let configured = guest::spec(state, instance, saved.epoch)?;
    let configured: Vec<&str> = stored_isos(&configured).collect();
    let is_allowed = |iso: &&str| {
        configured.contains(iso) || project.images.iter().any(|image| image.as_str() == *iso)
    };
    let Some(iso) = stored_isos(saved).find(|iso| !is_allowed(iso)) else { return Ok(()) };
    Err(wrong_state(format!("the saved guest has the ISO {iso}, which its project may not use")))
}

/// The names of the guest's ISOs that come from the image store.
fn stored_isos(spec: &GuestSpec) -> impl Iterator<Item = &str> {
    let kvm = if let HvParams::Kvm(params) = &spec.hvparams { Some(params) } else { None };
    let isos = kvm.into_iter().flat_map(|params| params.stored_isos());
    isos.map(|iso| iso.split_once('@').map_or(iso, |(name, _uuid)| name))
}

impl LogicalUnit for InstanceRevertSnapshot {
    type Plan = Plan;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::instance_lock(state, &self.instance_name)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let mut queries = guest::all_guest_queries(state, instance)?;
        let snapshot =
            instance.snapshots.iter().find(|snapshot| snapshot.name == self.snapshot_name);
        if let Some(snapshot) = snapshot.filter(|snapshot| snapshot.memory_on.is_some()) {
            let query = saved_memory::query(instance, MemoryId::Snapshot(snapshot.uuid));
            queries.push((instance.primary, query.into()));
        }
        Ok(queries)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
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
        let has_memory = plan.snapshot.memory_on.is_some() && !self.without_memory;
        if has_memory {
            let advice = "--without-memory reverts only the disks";
            check_memory(state, facts, &plan)
                .map_err(|fault| saved_memory::with_advice(fault, advice))?;
        }
        let suspension = has_memory.then(|| saved_memory::new_suspension(facts));
        Ok(Plan { target: plan, suspension })
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        Hook::for_instance("instance-revert-snapshot", state, &self.instance_name)
    }

    fn hook_env(&self, states: &HookStates<'_>, plan: &Plan) -> HookEnv {
        states.instance(&self.instance_name).set("SNAPSHOT_NAME", &plan.target.snapshot.name)
    }

    /// Nothing is rolled back, because the old content is lost once the first disk is reverted.
    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        let Plan { target: plan, suspension } = plan;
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
        if let Some(suspension) = *suspension {
            let copy = MemoryAction::CopyFrom(MemoryId::Snapshot(snapshot.uuid));
            let copy = saved_memory::call(instance, suspension.memory(), copy);
            steps.push(Step::new("copy the memory of the snapshot", copy));
            let mark = saved_memory::suspension_delta(instance.uuid, Some(suspension));
            let note = " - INFO: The instance is now suspended; its next start continues the guest";
            steps.push(
                Step::new("mark instance as suspended", StepAction::change(mark))
                    .with_message(note),
            );
        }
        steps
    }
}
