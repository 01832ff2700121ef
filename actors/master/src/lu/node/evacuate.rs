//! OP_NODE_EVACUATE (row O30), for primary instances.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::facts::{FactQuery, Facts};
use gantry_model::ids::NodeUuid;
use gantry_model::objects::Instance;
use gantry_model::opcodes::{EvacuationMode, NodeEvacuate};
use gantry_model::steps::{Step, StepRecord};
use serde_json::Value;

use super::find;
use crate::lu::allocator::{Leaving, check_iallocator, node_queries};
use crate::lu::follow_ups::FollowUps;
use crate::lu::{LogicalUnit, evacuation, one_stage, some_names, wrong_state};

fn leaving<'a>(op: &NodeEvacuate, state: &'a ClusterState) -> Result<Leaving<'a>, Fault> {
    let node = find(state, &op.node_name)?.uuid;
    let all = || state.instances.values().map(AsRef::as_ref);
    let primary = all().filter(|it: &&Instance| it.primary == node);
    let instances: Vec<_> = primary.filter(|_| op.mode != EvacuationMode::SecondaryOnly).collect();
    // After a migration the old primary node has the secondary replica.
    let keeps_replica = |it: &&Instance| match op.mode {
        EvacuationMode::PrimaryOnly => false,
        EvacuationMode::SecondaryOnly => it.secondary == Some(node),
        EvacuationMode::All => it.secondary.is_some() && it.nodes().any(|own| own == node),
    };
    if let Some(names) = some_names(all().filter(keeps_replica).map(|it| &it.name)) {
        return Err(wrong_state(format!(
            "Gantry cannot move the replicas of disks yet, and node {} has those of {names}; \
             --primary-only moves the guests",
            op.node_name
        )));
    }
    let mode = EvacuationMode::PrimaryOnly;
    Ok(Leaving { instances, mode, groups: None, ignore_ratios: op.ignore_soft_errors })
}

impl LogicalUnit for NodeEvacuate {
    type Plan = FollowUps;
    const UPDATES_CONFIG: bool = false;

    fn arguments(&self) -> Result<(), Fault> {
        check_iallocator(self.iallocator.as_ref(), &[])
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let node = find(state, &self.node_name)?.uuid;
        Ok(one_stage(evacuation::node_locks(std::iter::once(node))))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        node_queries(self.iallocator.as_ref(), state)
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        evacuation::more_facts(self.iallocator.as_ref(), state, facts, leaving(self, state))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<FollowUps, Fault> {
        evacuation::plan(self.iallocator.as_ref(), (state, facts), leaving(self, state)?, false)
    }

    fn steps(&self, plan: &FollowUps, _done: &[StepRecord]) -> Vec<Step> {
        plan.steps()
    }

    fn result(&self, _plan: &FollowUps, _done: &[StepRecord]) -> Result<Value, Fault> {
        Ok(FollowUps::result())
    }
}
