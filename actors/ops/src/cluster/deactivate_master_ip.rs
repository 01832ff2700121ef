//! OP_CLUSTER_DEACTIVATE_MASTER_IP: takes the master IP down.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::ClusterDeactivateMasterIp;
use gantry_model::rpc::facts::Facts;

use super::master_ip::{self, Plan};
use crate::{LogicalUnit, one_stage};

impl LogicalUnit for ClusterDeactivateMasterIp {
    type Plan = Plan;
    const ON_MASTER_ONLY: bool = true;

    /// Unlike in Ganeti, the big lock is only shared, because no other job has to finish first.
    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    /// As in Ganeti, the next master brings the address up again.
    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Plan, Fault> {
        master_ip::plan_switch(state, Some(state.term))
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        plan.steps("deactivate the master IP")
    }
}
