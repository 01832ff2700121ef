//! OP_BACKUP_REMOVE: removes the exports of an instance from all nodes.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::BackupRemove;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::units::Millis;

use super::{find_exports, remove_export_step};
use crate::node::listing::{QueriedNodes, warning_steps};
use crate::{LogicalUnit, one_stage};

impl LogicalUnit for BackupRemove {
    type Plan = Vec<Step>;
    const UPDATES_CONFIG: bool = false;

    /// A running export with this name holds the same lock.
    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([(LockName::instance(&self.instance_name), LockMode::Exclusive)]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        QueriedNodes::select(&[], state).map(|nodes| nodes.queries(&FactQuery::Exports))
    }

    /// As in Ganeti, a missing export is not an error.
    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Vec<Step>, Fault> {
        let name = &self.instance_name;
        let (locations, node_errors) = find_exports(state, facts, name)?;
        let mut steps = warning_steps(&node_errors);
        // Remove it from every node that answers: a node that was down when an export failed has a
        // partial export that it does not list.
        let (answers, _) = QueriedNodes::select(&[], state)?.answers(facts, &TypedQuery::exports());
        let nodes = answers.iter().map(|(node, _)| (node.uuid, node.name.clone()));
        steps.extend(nodes.map(|node| remove_export_step(&node, name, None)));
        if locations.is_empty() {
            let message = format!(
                " - WARNING: No export is named {name}; `gnt-backup list` shows the full names"
            );
            let no_op = StepAction::Wait { duration: Millis(0) };
            steps.push(Step::new("report that there is no export", no_op).with_message(message));
        }
        Ok(steps)
    }

    fn steps(&self, plan: &Vec<Step>, _done: &[StepRecord]) -> Vec<Step> {
        plan.clone()
    }
}
