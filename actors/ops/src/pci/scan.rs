//! OP_PCI_SCAN: lists the PCI functions of nodes, and says which ones a guest could have.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::config::pci::{HostFunction, ScannedFunction};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::PciScan;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use serde::{Deserialize, Serialize};

use crate::LogicalUnit;
use crate::node::listing::{QueriedNodes, warning_steps};

/// The result of the query.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    rows: Vec<ScannedFunction>,
    /// The errors of the nodes that could not be queried.
    node_errors: Vec<String>,
}

impl LogicalUnit for PciScan {
    type Plan = Plan;

    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(crate::one_stage([]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        Ok(QueriedNodes::select(&self.nodes, state)?.queries(&FactQuery::PciFunctions))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let nodes = QueriedNodes::select(&self.nodes, state)?;
        let (answers, node_errors) = nodes.answers(facts, &TypedQuery::pci_functions());
        let rows = answers.into_iter().flat_map(|(node, all)| {
            let endpoints = all.iter().filter(|function| !function.is_bridge());
            endpoints.map(move |function| describe(state, node, function, all))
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

fn describe(
    state: &ClusterState,
    node: &Node,
    function: &HostFunction,
    all: &[HostFunction],
) -> ScannedFunction {
    let mut pooled = state.pci_devices_on(node.uuid);
    let (pool, device) = pooled.find(|(_, device)| device.has_function(function.address)).unzip();
    let device = device.cloned().unwrap_or_else(|| function.whole_device(all));
    ScannedFunction {
        node: node.name.clone(),
        function: function.clone(),
        pool: pool.cloned(),
        obstacle: device.check(all).err().map(|obstacle| obstacle.to_string()),
    }
}
