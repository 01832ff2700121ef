//! OP_REPOSITORY_QUERY: lists the backup repositories.
//!
//! It is an opcode because everyone may read the cluster settings, which therefore must not contain
//! repositories.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::backups::Repository;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::RepositoryQuery;
use gantry_model::rpc::facts::Facts;

use crate::{LogicalUnit, one_stage};

impl LogicalUnit for RepositoryQuery {
    type Plan = Vec<Repository>;
    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Self::Plan, Fault> {
        Ok(state.repositories.values().map(|repository| repository.redacted()).collect())
    }

    fn steps(&self, _plan: &Self::Plan, _done: &[StepRecord]) -> Vec<Step> {
        Vec::new()
    }

    fn result(&self, plan: &Self::Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(plan.clone())
    }
}
