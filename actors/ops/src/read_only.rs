//! Read-only opcodes, which take no locks and have no steps.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::formats::HasSchema;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::Operation;
use gantry_model::rpc::facts::{FactQuery, Facts};

use super::{LogicalUnit, one_stage};

/// An opcode that only computes a result. A blanket implementation makes it a logical unit.
pub(super) trait ReadOnlyOpcode: Operation<Output: Clone + HasSchema> {
    /// The queries to send to nodes.
    fn queries(&self, _state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        Ok(Vec::new())
    }

    fn compute(&self, state: &ClusterState, facts: &Facts) -> Result<Self::Output, Fault>;
}

impl<T: ReadOnlyOpcode> LogicalUnit for T {
    /// The result of the opcode.
    type Plan = T::Output;

    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        self.queries(state)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Self::Output, Fault> {
        self.compute(state, facts)
    }

    fn steps(&self, _answer: &Self::Output, _done: &[StepRecord]) -> Vec<Step> {
        Vec::new()
    }

    fn result(&self, answer: &Self::Output, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(answer.clone())
    }
}
