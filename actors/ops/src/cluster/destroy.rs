//! OP_CLUSTER_DESTROY: destroys a cluster that has no instances and no nodes but the master.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::ClusterDestroy;
use gantry_model::rpc::facts::Facts;
use serde::{Deserialize, Serialize};

use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit, big_lock};

/// The plan of OP_CLUSTER_DESTROY.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    /// The name of the master, which is the opcode's result.
    master: String,
}

impl LogicalUnit for ClusterDestroy {
    type Plan = Plan;
    const ON_MASTER_ONLY: bool = true;

    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(big_lock())
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Plan, Fault> {
        let refuse = |text: String| Err(Fault::new(FaultCode::WrongState, text));
        let others: Vec<&str> = state
            .nodes
            .values()
            .filter(|node| Some(node.uuid) != state.master)
            .map(|node| node.name.as_str())
            .collect();
        if !others.is_empty() {
            return refuse(format!(
                "the cluster still has {} other nodes, remove them first: {}",
                others.len(),
                others.join(", ")
            ));
        }
        if !state.instances.is_empty() {
            return refuse(format!(
                "the cluster still has {} instances, remove them first",
                state.instances.len()
            ));
        }
        state.check_no_detached_disks(None)?;
        // Their bridges, rules and DHCP servers would outlive the daemon.
        let private = state.networks.values().filter(|network| network.private.is_some());
        let private: Vec<&str> = private.map(|network| network.name.as_str()).collect();
        if !private.is_empty() {
            let names = private.join(", ");
            return refuse(format!(
                "the cluster still has private networks, remove them first: {names}"
            ));
        }
        let master = state.master.and_then(|master| state.nodes.get(&master));
        Ok(Plan { master: master.map(|node| node.name.to_string()).unwrap_or_default() })
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        let hook = Hook::for_nodes("cluster-destroy", HookObject::Cluster, Vec::new());
        Some(Hook { leaving: state.master, ..hook })
    }

    fn hook_env(&self, states: &HookStates<'_>, _plan: &Plan) -> HookEnv {
        states.cluster()
    }

    fn steps(&self, _plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        vec![Step::new("destroy the cluster", StepAction::change(ConfigDelta::ClusterDestroy))]
    }

    fn result(&self, plan: &Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(plan.master.clone())
    }
}

#[cfg(test)]
mod tests;
