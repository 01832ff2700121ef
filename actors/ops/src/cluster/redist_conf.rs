//! OP_CLUSTER_REDIST_CONF: runs the `config-update` hooks.
//!
//! Nothing has to be redistributed, because the Raft log keeps all copies of the configuration up
//! to date.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::ClusterRedistConf;
use gantry_model::rpc::facts::Facts;

use crate::steps::guest;
use crate::{LogicalUnit, one_stage};

impl LogicalUnit for ClusterRedistConf {
    type Plan = ();

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<(), Fault> {
        guest::cluster(state).map(drop)
    }

    fn steps(&self, _plan: &(), _done: &[StepRecord]) -> Vec<Step> {
        Vec::new()
    }
}
