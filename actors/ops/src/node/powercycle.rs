//! OP_NODE_POWERCYCLE: resets a node that hangs but still responds, as a last resort.
//!
//! It does not lock the node, because the jobs that hold the lock are probably stuck on that node.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::NodePowercycle;
use gantry_model::rpc::calls::NodePowerCycle;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use uuid::Uuid;

use super::find;
use crate::{LogicalUnit, one_stage, require_answer, wrong_input};

impl LogicalUnit for NodePowercycle {
    /// The node and its current boot id.
    type Plan = (NodeUuid, Uuid);
    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        find(state, &self.node_name).map(|_| one_stage([]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        Ok(vec![(find(state, &self.node_name)?.uuid, FactQuery::BootId)])
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Self::Plan, Fault> {
        let node = find(state, &self.node_name)?;
        if state.master == Some(node.uuid) && !self.force {
            let text = format!("node {} is the master; --force resets it anyway", node.name);
            return Err(wrong_input(text));
        }
        Ok((node.uuid, *require_answer(facts, node, &TypedQuery::boot_id())?))
    }

    fn steps(&self, &(node, boot): &Self::Plan, _done: &[StepRecord]) -> Vec<Step> {
        let name = format!("reset the machine of node {}", self.node_name);
        vec![Step::new(name, StepAction::call(node, NodePowerCycle { boot }))]
    }

    fn result(&self, _plan: &Self::Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok("Reboot scheduled in 5 seconds".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Fixture, node_name};

    // covers: O28
    #[test]
    fn the_master_is_only_reset_by_force() {
        let op = |force| NodePowercycle { node_name: node_name(1), force };
        assert!(Fixture::new().check_error(op(false)).1.contains("is the master"));
        assert_eq!(Fixture::new().locks(op(true)), [["cluster/BGL Hold(Shared)"]]);
        assert_eq!(Fixture::new().step_names(op(true)), ["reset the machine of node node1"]);
    }
}
