//! OP_NODE_REMOVE: removes a node from the cluster.

use std::collections::BTreeSet;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::{ClusterState, not_known_fault};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{DiskUuid, NodeUuid};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::NodeRemove;
use gantry_model::rpc::calls::NodeLeave;
use gantry_model::rpc::facts::Facts;
use serde::{Deserialize, Serialize};

use super::promotions::Promotions;
use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit, big_lock};

/// The node to remove, and the effects of its removal.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    node: NodeUuid,
    /// The nodes that become candidates in its place.
    promotions: Promotions,
    /// A warning for the job log.
    warning: Option<String>,
    /// Detached disks that are dropped because they exist only on the node and it is offline.
    lost_disks: Vec<DiskUuid>,
}

impl LogicalUnit for NodeRemove {
    type Plan = Plan;
    const ON_MASTER_ONLY: bool = true;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(big_lock())
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Plan, Fault> {
        let name = &self.node_name;
        let Some(node) = state.node_by_name(name) else {
            return Err(not_known_fault("Node", name.as_str()));
        };
        let refuse = |ganeti: &str, plain: String| {
            Err(Fault::new(FaultCode::WrongInput, ganeti).with_plain_words(plain))
        };
        let name = &node.name;
        if state.master == Some(node.uuid) {
            let text = "Node is the master node, failover to another node is required";
            let plain = format!(
                "node {name} is the master; first run `gnt-cluster master-failover` on another \
                 master candidate"
            );
            return refuse(text, plain);
        }
        // As in Ganeti, the error names only the first instance.
        let mut instances = state
            .instances
            .values()
            .filter(|instance| instance.nodes().any(|used| used == node.uuid));
        if let Some(instance) = instances.next() {
            let text = format!(
                "Instance {} is still running on the node, please remove first",
                instance.name
            );
            let plain = format!(
                "node {name} still has the instance {}; `gnt-node maintain {name}` moves all away",
                instance.name
            );
            return refuse(&text, plain);
        }
        let mut instances = state.instances.values();
        if let Some(instance) =
            instances.find(|instance| instance.replica_node() == Some(node.uuid))
        {
            let text = format!(
                "node {name} has the replica of instance {0}; choose another node, or none, with \
                 `gantry instance modify {0} --replicate-to NODE`",
                instance.name
            );
            return Err(Fault::new(FaultCode::WrongState, text));
        }
        if node.fencing.san_lock.is_held {
            let advice = gantry_model::san_lock::advice(name);
            let text = format!("node {name} may still change the metadata of the SAN; {advice}");
            return Err(Fault::new(FaultCode::WrongState, text));
        }
        let only_on_node = state
            .detached
            .values()
            .filter(|detached| node.offline && detached.nodes == [node.uuid]);
        let lost_disks: Vec<DiskUuid> = only_on_node.map(|detached| detached.disk.uuid).collect();
        let mut remaining = state.clone();
        for disk in &lost_disks {
            remaining.detached.remove(disk);
        }
        remaining.check_no_detached_disks(Some(node.uuid))?;
        let promotions = Promotions::fill_pool(state, &BTreeSet::from([node.uuid]));
        let warning = promotions.single_voter_warning(state, node.uuid, None);
        Ok(Plan { node: node.uuid, promotions, warning, lost_disks })
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        let leaving = state.node_by_name(&self.node_name)?.uuid;
        let others = state.nodes.keys().copied().filter(|node| *node != leaving);
        let hook = Hook::for_nodes("node-remove", HookObject::Node, others.collect());
        Some(Hook { leaving: Some(leaving), ..hook })
    }

    fn hook_env(&self, _states: &HookStates<'_>, _plan: &Plan) -> HookEnv {
        HookEnv::for_target(&self.node_name).set("NODE_NAME", &self.node_name)
    }

    /// Notifies the node first, while the configuration still has its address. A dead node is
    /// removed anyway, and the cluster no longer trusts it when it comes back.
    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        let name = &self.node_name;
        let leave = StepAction::call(plan.node, NodeLeave {});
        let forget = plan.lost_disks.iter().map(|disk| ConfigDelta::DiskAttach { disk: *disk });
        let remove = forget.chain([ConfigDelta::NodeRemove { node: plan.node }]);
        let remove = StepAction::Config(remove.chain(plan.promotions.deltas()).collect());
        let lines = [
            Some(format!("* removing node {name} from the cluster")),
            plan.promotions.log_line(),
            plan.warning.clone(),
        ];
        let lost = plan
            .lost_disks
            .iter()
            .map(|disk| format!(" - WARNING: Detached disk {disk} is abandoned"));
        let lines: Vec<String> = lines.into_iter().flatten().chain(lost).collect();
        let mut steps = vec![
            Step::new(format!("tell node {name} to leave"), leave).may_fail(),
            Step::new(format!("remove node {name}"), remove).with_message(lines.join("\n")),
        ];
        steps.extend(plan.promotions.steps());
        steps
    }
}

#[cfg(test)]
mod tests;
