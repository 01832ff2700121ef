//! OP_BACKUP_QUERY: lists the exports on the nodes.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::{BackupQuery, ExportEntry};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use serde::{Deserialize, Serialize};

use crate::node::listing::{QueriedNodes, warning_steps};
use crate::{LogicalUnit, one_stage};

/// The exports that the nodes have reported.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    rows: Vec<ExportEntry>,
    /// A message for each node that could not be queried.
    node_errors: Vec<String>,
}

impl LogicalUnit for BackupQuery {
    type Plan = Plan;
    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        QueriedNodes::select(&self.nodes, state).map(|nodes| nodes.queries(&FactQuery::Exports))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let (answers, node_errors) =
            QueriedNodes::select(&self.nodes, state)?.answers(facts, &TypedQuery::exports());
        let rows = answers.iter().flat_map(|(node, names)| {
            names.iter().map(|name| ExportEntry { node: node.name.clone(), name: name.clone() })
        });
        Ok(Plan { rows: rows.collect(), node_errors })
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        warning_steps(&plan.node_errors)
    }

    fn result(&self, plan: &Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(plan.rows.clone())
    }
}
