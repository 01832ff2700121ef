//! OP_INSTANCE_REPLICATE: one [round](super::round).

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::InstanceReplicate;
use gantry_model::rpc::facts::{FactQuery, Facts};

use super::round::{self, Round};
use crate::LogicalUnit;
use crate::steps::guest;

impl LogicalUnit for InstanceReplicate {
    type Plan = Round;
    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::instance_lock(state, &self.instance_name)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        round::queries(state, guest::find(state, &self.instance_name)?)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Round, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let report = guest::reported_guest(facts, instance, guest::primary(state, instance)?)?;
        let is_running = report.is_some_and(|report| !report.state.has_ended());
        let is_due = state.next_replica_comparison(instance).is_some_and(|due| due <= facts.now);
        Ok(Round::new(state, facts, instance, is_running)?.comparing_all(self.full || is_due))
    }

    fn steps(&self, plan: &Round, done: &[StepRecord]) -> Vec<Step> {
        plan.steps(done)
    }
}
