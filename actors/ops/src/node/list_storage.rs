//! OP_NODE_QUERY_STORAGE: lists the nodes' storage units and their free space.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::names::NodeName;
use gantry_model::opcodes::NodeQueryStorage;
use gantry_model::query::nice_key;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::storage_units::{StorageKind, StorageUnit};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::listing::{QueriedNodes, check_fields, warning_steps};
use crate::LogicalUnit;
use crate::steps::guest;
use crate::steps::pools::ClusterPools;

/// The storage units that the nodes reported.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    kind: StorageKind,
    units: Vec<(NodeName, StorageUnit)>,
    /// A warning for each node that failed to answer.
    node_errors: Vec<String>,
}

/// Returns the requested storage type, or the type of the cluster's default disk template.
fn storage_kind(op: &NodeQueryStorage, state: &ClusterState) -> Result<StorageKind, Fault> {
    let cluster = guest::cluster(state)?;
    let default = || cluster.enabled_disk_templates.first().copied();
    let kind = op.storage_type.or_else(|| default().and_then(StorageKind::for_template));
    kind.ok_or_else(|| {
        let kinds = StorageKind::ALL.map(StorageKind::as_str).join(", ");
        let text = format!(
            "nodes cannot list the storage of the default disk template; name one of these types: \
             {kinds}"
        );
        Fault::new(FaultCode::WrongInput, text)
    })
}

fn units_query(
    kind: StorageKind,
    pools: &ClusterPools,
    node: &Node,
) -> TypedQuery<Vec<StorageUnit>> {
    let pools = pools.needed_on(node).filter(|pool| pool.template() == kind.template());
    TypedQuery::storage_units(kind, pools.cloned().collect())
}

impl LogicalUnit for NodeQueryStorage {
    type Plan = Plan;
    const UPDATES_CONFIG: bool = false;

    fn check_arguments(&self) -> Result<(), Fault> {
        let known = ["node", "type", "name", "size", "used", "free", "allocatable"];
        check_fields(&self.output_fields, &known)
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        QueriedNodes::select(&self.nodes, state).map(|nodes| nodes.locks())
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let kind = storage_kind(self, state)?;
        let pools = ClusterPools::collect(state, guest::cluster(state)?);
        let nodes = QueriedNodes::select(&self.nodes, state)?;
        Ok(nodes.queries_by_node(|node| units_query(kind, &pools, node)))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let kind = storage_kind(self, state)?;
        let nodes = QueriedNodes::select(&self.nodes, state)?;
        let pools = ClusterPools::collect(state, guest::cluster(state)?);
        let (answers, node_errors) =
            nodes.answers_by_node(facts, |node| units_query(kind, &pools, node));
        let mut units = Vec::new();
        for (node, node_units) in answers {
            let is_selected =
                |unit: &&StorageUnit| self.name.as_ref().is_none_or(|name| *name == unit.name);
            let mut node_units: Vec<&StorageUnit> = node_units.iter().filter(is_selected).collect();
            node_units.sort_by_cached_key(|unit| nice_key(&unit.name));
            units.extend(node_units.into_iter().map(|unit| (node.name.clone(), unit.clone())));
        }
        Ok(Plan { kind, units, node_errors })
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        warning_steps(&plan.node_errors)
    }

    fn result(&self, plan: &Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        let row = |(node, unit): &(NodeName, StorageUnit)| -> Vec<Value> {
            let cell = |field: &String| match field.as_str() {
                "node" => json!(node),
                "type" => json!(plan.kind.as_str()),
                "name" => json!(unit.name),
                "size" => json!(unit.size.0),
                "used" => json!(unit.used.0),
                "free" => json!(unit.free.0),
                _ => json!(unit.allocatable),
            };
            self.output_fields.iter().map(cell).collect()
        };
        Ok(plan.units.iter().map(row).collect())
    }
}
