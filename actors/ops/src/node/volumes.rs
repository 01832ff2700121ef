//! OP_NODE_QUERYVOLS: lists the logical volumes of nodes, including those that belong to no
//! instance.

use std::cmp::Ordering;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::NodeQueryvols;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::storage_units::VolumeReport;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::listing::{QueriedNodes, check_fields};
use crate::LogicalUnit;

/// The result of the query.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    rows: Vec<Vec<String>>,
    /// The errors of the nodes that could not be queried.
    node_errors: Vec<String>,
}

/// The name of the instance that a volume belongs to, if there is one.
pub(super) fn owning_instance(
    state: &ClusterState,
    node: NodeUuid,
    volume: &VolumeReport,
) -> Option<String> {
    let id = (volume.group.as_str(), volume.name.trim_end_matches("_replaced"));
    let owner = state.instances.values().find(|instance| {
        let replica = instance.async_replica.iter().filter(|replica| replica.node == node);
        let own = instance.disks.iter().filter(|_| instance.nodes().any(|used| used == node));
        let mut disks = own.chain(replica.flat_map(|replica| &replica.disks));
        disks.any(|disk| disk.location.logical_volumes().contains(&id))
    });
    owner.map(|instance| instance.name.to_string())
}

impl LogicalUnit for NodeQueryvols {
    type Plan = Plan;
    const UPDATES_CONFIG: bool = false;

    fn check_arguments(&self) -> Result<(), Fault> {
        check_fields(&self.output_fields, &["node", "phys", "vg", "name", "size", "instance"])
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        QueriedNodes::select(&self.nodes, state).map(|nodes| nodes.locks())
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        QueriedNodes::select(&self.nodes, state).map(|nodes| nodes.queries(&FactQuery::Volumes))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let nodes = QueriedNodes::select(&self.nodes, state)?;
        let (answers, node_errors) = nodes.answers(facts, &TypedQuery::volumes());
        let mut rows = Vec::new();
        for (node, answer) in answers {
            let mut volumes: Vec<&VolumeReport> = answer.iter().collect();
            volumes.sort_by(|a, b| a.device.cmp(&b.device).then(Ordering::Equal));
            for volume in volumes {
                let cell = |field: &String| match field.as_str() {
                    "node" => node.name.to_string(),
                    "phys" => volume.device.clone(),
                    "vg" => volume.group.clone(),
                    "name" => volume.name.clone(),
                    "size" => volume.size.0.to_string(),
                    _ => {
                        owning_instance(state, node.uuid, volume).unwrap_or_else(|| "-".to_owned())
                    }
                };
                rows.push(self.output_fields.iter().map(cell).collect());
            }
        }
        Ok(Plan { rows, node_errors })
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        super::listing::warning_steps(&plan.node_errors)
    }

    fn result(&self, plan: &Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(plan.rows.iter().map(|row| row.iter().map(|cell| json!(cell)).collect()).collect())
    }
}

#[cfg(test)]
mod tests;
