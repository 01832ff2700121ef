//! OP_INSTANCE_DEACTIVATE_DISKS: deactivates an instance's disks.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::InstanceDeactivateDisks;
use gantry_model::rpc::facts::{FactQuery, Facts};

use crate::LogicalUnit;
use crate::steps::activation::activation_steps;
use crate::steps::guest;

impl LogicalUnit for InstanceDeactivateDisks {
    type Plan = Vec<Step>;
    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::instance_lock(state, &self.instance_name)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        guest::all_guest_queries(state, guest::find(state, &self.instance_name)?)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Vec<Step>, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        if !self.force {
            guest::check_stopped(state, facts, instance, "deactivate its disks")?;
        }
        // The primary node comes first: if it cannot release a disk, replication must continue.
        let secondary = guest::online_secondary(state, instance).map(|node| node.uuid);
        let nodes = [instance.primary].into_iter().chain(secondary);
        Ok(nodes.flat_map(|node| activation_steps(instance, node, false)).collect())
    }

    fn steps(&self, plan: &Vec<Step>, _done: &[StepRecord]) -> Vec<Step> {
        plan.clone()
    }
}
