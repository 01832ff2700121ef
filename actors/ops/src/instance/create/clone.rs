//! OP_INSTANCE_CLONE: creates an instance as a copy of another one. Ganeti has no such opcode.
//!
//! The source is turned into an `OP_INSTANCE_CREATE` without an installation, which is locked,
//! placed and checked like any other. Its steps are extended by those that fill the disks.

#[path = "source/clone.rs"]
mod filling;
#[path = "inheritance/clones.rs"]
mod request;
#[cfg(test)]
mod tests;

use gantry_engine::jobs::LockStage;
use gantry_engine::memory::reserved_memory;
use gantry_engine::state::ClusterState;
use gantry_model::config::{FirmwareDisk, Instance, Nic, SnapshotState};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockLevel, LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::{InstanceClone, InstanceCreate, NicRequest};
use gantry_model::rpc::calls::NodeCall;
use gantry_model::rpc::facts::{FactQuery, Facts};
use gantry_model::units::MiB;
use serde::{Deserialize, Serialize};

use self::filling::Filling;
use crate::firewall::locks::for_unknown_nics;
use crate::instance::checks::nics::keep_locks;
use crate::instance::snapshots::SnapshotPlan;
use crate::steps::allocator::check_iallocator;
use crate::steps::disk_damage::check_intact;
use crate::steps::growth::check_finished;
use crate::steps::mirror::Replicas;
use crate::steps::{disk_sizes, guest};
use crate::{Hook, HookEnv, HookStates, LogicalUnit, first_stage, wrong_input, wrong_state};

/// Everything that the steps of a clone need.
#[derive(Serialize, Deserialize)]
pub struct Plan {
    creation: super::Plan,
    /// The merged NIC requests, which decide what address locks the job holds.
    nics: Vec<NicRequest>,
    /// `None` if the disks hold no data.
    filling: Option<Filling>,
    /// Lines for the job log about what the clone does not get.
    notes: Vec<String>,
}

/// Returns the source with only those disks whose content the clone gets. They become the first
/// disks of the clone, in the same order.
fn find_source(op: &InstanceClone, state: &ClusterState) -> Result<Instance, Fault> {
    let mut source = Instance::clone(guest::find(state, &op.instance_name)?);
    check_finished(&source)?;
    if let Some(name) = &op.snapshot_name {
        let snapshot = SnapshotPlan::find(&source, name)?.snapshot;
        if snapshot.state == SnapshotState::Incomplete {
            return Err(wrong_state(format!("snapshot {name} is incomplete; remove it")));
        }
        source.disks.retain(|disk| snapshot.disks.contains(&disk.uuid));
    } else {
        check_intact(&source)?;
    }
    if op.new_tpm {
        source.disks.retain(|disk| disk.firmware() != Some(FirmwareDisk::Tpm));
    }
    Ok(source)
}

/// Returns the creation with the sizes that the source's node has reported.
fn measured_request(
    op: &InstanceClone,
    state: &ClusterState,
    facts: &Facts,
    source: &Instance,
) -> Result<InstanceCreate, Fault> {
    let node = guest::primary(state, source)?;
    request::build(op, state, &disk_sizes::with_actual_sizes(facts, node, source)?)
}

/// Gives the clone's devices the addresses that they have in the source, so that the guest finds
/// them. Its identity and its serial numbers stay new.
fn copy_machine(source: &Instance, creation: &mut super::Plan) {
    let mut original = source.clone();
    let super::Plan { instance, spec, .. } = creation;
    // NICs are paired by position. The clone's extra NICs get new slots.
    let n_inherited = source.nics.iter().filter(|nic| !nic.is_for_communication()).count();
    let added = instance.nics.iter().filter(|nic| !nic.is_for_communication()).skip(n_inherited);
    original.nics.extend(added.cloned());
    // A creation adds the communication NIC after all others.
    original.nics.sort_by_key(Nic::is_for_communication);
    instance.machine = original.machine_for_copy(instance);
    instance.machine = instance.placed_machine(&spec.hvparams);
}

/// Lets the creation start its guest, which it does not do without an installation.
fn allow_start(
    state: &ClusterState,
    facts: &Facts,
    creation: &mut super::Plan,
) -> Result<(), Fault> {
    let spare = guest::check_memory(state, facts, &creation.node, &creation.spec)?;
    // Other jobs can take the memory during the copy.
    let reserved = reserved_memory(state, creation.node.uuid);
    creation.memory_limit = Some(MiB(reserved.0 + spare.0));
    creation.may_start = true;
    Ok(())
}

fn creates_disk(step: &Step) -> bool {
    let StepAction::Call { call, .. } = &step.action else { return false };
    matches!(call.as_ref(), NodeCall::DiskCreate(_))
}

impl Plan {
    /// The creation, as far as its steps, hooks and result depend on it.
    fn request(&self, op: &InstanceClone) -> InstanceCreate {
        let base = request::base(op, self.creation.instance.disk_template);
        InstanceCreate { nics: self.nics.clone(), ..base }
    }

    /// Returns the steps, and the fault of a copy that has failed and ends them early.
    fn build_steps(&self, op: &InstanceClone, done: &[StepRecord]) -> (Vec<Step>, Option<Fault>) {
        let mut steps = self.request(op).steps(&self.creation, done);
        let Some(filling) = &self.filling else { return (steps, None) };
        let n_before = steps.iter().rposition(creates_disk).map_or(0, |index| index + 1);
        let last_steps = steps.split_off(n_before);
        let (mut fill, fault) = filling.steps(&self.creation.instance, done, n_before);
        // Other jobs can use the nodes during the copy.
        if let Some(first) = fill.first_mut() {
            first.keeps = last_steps.iter().find_map(|step| step.keeps.clone());
        }
        steps.extend(fill);
        if fault.is_none() {
            steps.extend(last_steps);
        }
        (steps, fault)
    }
}

impl LogicalUnit for InstanceClone {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        if self.new_name == self.instance_name {
            return Err(wrong_input("new_name: the clone needs another name than its source"));
        }
        if self.snode.is_some() && self.pnode.is_none() {
            return Err(wrong_input("snode: a secondary node needs a primary node"));
        }
        check_iallocator(self.iallocator.as_ref(), &[&self.pnode, &self.snode])?;
        super::nics::check_arguments(self.nics.as_deref().unwrap_or_default())
    }

    /// The nodes and networks depend on the source, so that is locked first.
    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::find(state, &self.instance_name)?;
        if stage == 0 {
            let names = [&self.instance_name, &self.new_name];
            let instances = names.map(|name| (LockName::instance(name), LockMode::Exclusive));
            return Ok(first_stage(for_unknown_nics(state).into_iter().chain(instances)));
        }
        let mut rest = request::build(self, state, &find_source(self, state)?)?.locks(1, state)?;
        rest.changes.retain(|(name, _)| name.level > LockLevel::Instance);
        Ok(rest)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let source = find_source(self, state)?;
        let mut queries = guest::all_guest_queries(state, &source)?;
        queries.extend(disk_sizes::queries(&source));
        queries.extend(Replicas::for_node(&source, source.primary).queries());
        let has_provider = source.disks.iter().any(|disk| disk.location.provider().is_some());
        queries.extend(has_provider.then_some((source.primary, FactQuery::Providers)));
        Ok(queries)
    }

    /// The two rounds of a creation follow once the sizes of the disks are known.
    fn more_rounds(&self) -> u32 {
        2
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        let Ok(source) = find_source(self, state) else { return Vec::new() };
        let Ok(request) = measured_request(self, state, facts, &source) else { return Vec::new() };
        if facts.answers.iter().all(|(_, query, _)| *query != FactQuery::Node) {
            return request.facts(state).unwrap_or_default();
        }
        let mut queries = request.more_facts(state, facts);
        if self.start && queries.is_empty() {
            let plan = super::build_plan(&request, state, facts).ok();
            queries.extend(plan.map(|plan| (plan.node.uuid, super::can_run_query(&plan.spec))));
        }
        queries
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let source = find_source(self, state)?;
        let request = measured_request(self, state, facts, &source)?;
        // If this fails, the nodes were never queried; report the same error.
        request.facts(state)?;
        let mut creation = request.check(state, facts)?;
        copy_machine(&source, &mut creation);
        creation.spec = guest::spec(state, &creation.instance, creation.spec.epoch)?;
        if self.start {
            allow_start(state, facts, &mut creation)?;
        }
        let filling = Filling::plan(self, state, facts, &source, &creation)?;
        // The copy overwrites the disks, and the filling wipes what remains.
        creation.wipes_disks = false;
        let notes = request::notes(self, guest::find(state, &self.instance_name)?, &source);
        Ok(Plan { creation, nics: request.nics, filling, notes })
    }

    fn hook(&self, state: &ClusterState, plan: Option<&Plan>) -> Option<Hook> {
        match plan {
            Some(plan) => plan.request(self).hook(state, Some(&plan.creation)),
            None => {
                let source = find_source(self, state).ok()?;
                request::build(self, state, &source).ok()?.hook(state, None)
            }
        }
    }

    fn hook_env(&self, states: &HookStates<'_>, plan: &Plan) -> HookEnv {
        let env = plan.request(self).hook_env(states, &plan.creation);
        env.set("ADD_MODE", "clone").set("SRC_INSTANCE", &self.instance_name)
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let (mut steps, _) = plan.build_steps(self, done);
        if let Some(first) = steps.first_mut() {
            let lines: Vec<String> =
                plan.notes.iter().cloned().chain(first.log_message.take()).collect();
            first.log_message = crate::log_entry(&lines);
        }
        keep_locks(steps, &[(LockName::instance(&self.instance_name), LockMode::Exclusive)])
    }

    fn result(&self, plan: &Plan, done: &[StepRecord]) -> Result<Self::Output, Fault> {
        match plan.build_steps(self, done) {
            (_, Some(fault)) => Err(fault),
            (_, None) => plan.request(self).result(&plan.creation, done),
        }
    }
}
