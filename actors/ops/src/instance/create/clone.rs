//! OP_INSTANCE_CLONE: creates an instance as a copy of another one. Ganeti has no such opcode.
//!
//! It is a creation whose source is that instance.

#[cfg(test)]
mod tests;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockLevel, LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::InstanceClone;
use gantry_model::rpc::facts::{FactQuery, Facts};

use super::source::Source;
use super::source::clone::CloneSource;
use super::{Creation, Plan, inheritance};
use crate::firewall::locks::for_unknown_nics;
use crate::steps::allocator::check_iallocator;
use crate::steps::guest;
use crate::{Hook, HookEnv, HookStates, LogicalUnit, first_stage, wrong_input};

fn creation(op: &InstanceClone, state: &ClusterState) -> Result<Creation, Fault> {
    let source = CloneSource::find(op, state)?;
    let request = inheritance::for_clone(op, &source.instance, state)?.op;
    Ok(Creation::new(request, Source::Clone(Box::new(source))))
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
        let mut rest = creation(self, state)?.locks(1, state)?;
        rest.changes.retain(|(name, _)| name.level > LockLevel::Instance);
        Ok(rest)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        creation(self, state)?.facts(state)
    }

    /// The two rounds of a creation follow once the sizes of the disks are known.
    fn more_rounds(&self) -> u32 {
        2
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        creation(self, state).and_then(|new| new.more_facts(state, facts)).unwrap_or_default()
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        creation(self, state)?.check(state, facts)
    }

    fn hook(&self, state: &ClusterState, plan: Option<&Plan>) -> Option<Hook> {
        super::hook(state, plan, || creation(self, state))
    }

    fn hook_env(&self, states: &HookStates<'_>, plan: &Plan) -> HookEnv {
        let env = plan.hook_env(states, self.start);
        env.set("ADD_MODE", "clone").set("SRC_INSTANCE", &self.instance_name)
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        plan.steps(done).0
    }

    fn result(&self, plan: &Plan, done: &[StepRecord]) -> Result<Self::Output, Fault> {
        plan.steps(done).1.map_or_else(|| Ok(vec![plan.node.name.clone()]), Err)
    }
}
