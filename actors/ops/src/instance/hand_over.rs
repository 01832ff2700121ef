//! OP_INSTANCE_HAND_OVER: takes an instance over from Ganeti, or gives it back.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::config::adoption::{AdoptionChange, GuestOwner};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::InstanceHandOver;
use gantry_model::rpc::calls::{HandoverAnswer, InstanceChangeOwner};
use gantry_model::rpc::facts::{FactQuery, Facts};
use serde::{Deserialize, Serialize};

use crate::steps::guest;
use crate::{LogicalUnit, adoption, wrong_state};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    instance: InstanceUuid,
    /// All steps before the one that records the owner.
    steps: Vec<Step>,
}

impl LogicalUnit for InstanceHandOver {
    type Plan = Plan;

    const UPDATES_CONFIG: bool = false;

    /// The guest needs its memory twice for a moment, so no other may start on its node.
    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::instance_then_node_locks(stage, state, &self.instance_name, false)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        adoption::require_trial(state)?;
        guest::all_guest_queries(state, guest::find(state, &self.instance_name)?)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let name = &instance.name;
        let node = guest::primary(state, instance)?;
        guest::check_not_running_elsewhere(state, facts, instance, None)?;
        if instance.unfinished_migration().is_some() {
            return Err(wrong_state(format!(
                "a migration did not finish; run `gantry instance migrate --cleanup {name}`"
            )));
        }
        if self.to_ganeti {
            check_disks_for_ganeti(state, instance)?;
        }

        let owner = if self.to_ganeti { GuestOwner::Ganeti } else { GuestOwner::Gantry };
        let spec = guest::spec(state, instance, instance.run_epoch)?;
        let mut steps = guest::stop_leftovers_steps(state, facts, instance);
        match guest::reported_guest(facts, instance, node)? {
            Some(report) if report.state.is_off() => {
                steps.extend(guest::clean_up_steps(&spec, node));
            }
            Some(_) => {
                steps.push(begin_step(instance));
                let change = InstanceChangeOwner { spec, owner: Some(owner) };
                let action = StepAction::call(node.uuid, change);
                steps.push(Step::new(format!("hand instance {name} over to {owner}"), action));
            }
            // The target of a failed hand-back is not reported. Ganeti would take it for the guest.
            None if state.is_in_handover(instance.uuid) => {
                steps.extend(guest::clean_up_steps(&spec, node));
            }
            None => {}
        }
        Ok(Plan { instance: instance.uuid, steps })
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let has_moved = find_restart_reason(done).is_none();
        let owner = match (self.to_ganeti, has_moved) {
            (true, true) | (false, false) => GuestOwner::Ganeti,
            (true, false) | (false, true) => GuestOwner::Gantry,
        };
        let mut steps = plan.steps.clone();
        steps.push(adoption::owner_step(plan.instance, owner));
        steps
    }

    fn result(&self, _plan: &Plan, done: &[StepRecord]) -> Result<Option<String>, Fault> {
        Ok(find_restart_reason(done).cloned())
    }
}

/// The node may move the guest and then fail to answer, so the old owner must not stay on record.
fn begin_step(instance: &Instance) -> Step {
    let delta = ConfigDelta::Adoption(AdoptionChange::BeginHandover { instance: instance.uuid });
    Step::new("record that the handover begins", StepAction::change(delta))
}

fn find_restart_reason(done: &[StepRecord]) -> Option<&String> {
    match done.iter().find_map(StepRecord::answer::<InstanceChangeOwner>)? {
        HandoverAnswer::NeedsRestart(reason) => Some(reason),
        HandoverAnswer::Found(_) => None,
    }
}

/// Refuses disks with a problem that only Gantry's configuration knows. Ganeti would use them.
fn check_disks_for_ganeti(state: &ClusterState, instance: &Instance) -> Result<(), Fault> {
    for disk in &instance.disks {
        let problem = if disk.growth.is_some() {
            "has not finished growing"
        } else if disk.damage.is_some() {
            "is lost or only partly written"
        } else if instance.nodes().any(|node| state.stale_replica(disk.uuid, node).is_some()) {
            "has an outdated replica"
        } else {
            continue;
        };
        return Err(wrong_state(format!(
            "disk {} of instance {} {problem}, which Ganeti would not know; `gantry cluster \
             verify` says how to repair it",
            disk.index, instance.name
        )));
    }
    Ok(())
}
