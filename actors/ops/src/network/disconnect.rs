//! OP_NETWORK_DISCONNECT: disconnects a network from a node group.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::NetworkDisconnect;
use gantry_model::rpc::facts::Facts;

use super::Connection;
use crate::steps::evacuation;
use crate::{
    Hook, HookEnv, HookStates, LogicalUnit, first_stage, format_names, last_stage, wrong_state,
};

impl LogicalUnit for NetworkDisconnect {
    type Plan = Connection;

    /// Also locks the group's nodes, because an instance that is being created on or moved to one
    /// of them may need the network.
    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let group = Connection::find(state, &self.network_name, &self.group_name)?.group.uuid;
        Ok(match stage {
            0 => first_stage([(LockName::nodegroup(group), LockMode::Exclusive)]),
            _ => last_stage(evacuation::node_locks(state.nodes_in(group).map(|node| node.uuid))),
        })
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Connection, Fault> {
        let mut plan = Connection::find(state, &self.network_name, &self.group_name)?;
        let network = &plan.network;
        let group = &plan.group;
        let users = state.instances_in(group.uuid);
        let users = users
            .filter(|instance| instance.nics.iter().any(|nic| nic.network == Some(network.uuid)));
        let network = &network.name;
        let group = &group.name;
        if let Some(names) = format_names(users.map(|instance| &instance.name)) {
            let text = format!("these instances of group {group} use network {network}: {names}");
            return Err(wrong_state(text));
        }
        if plan.params.take().is_none() {
            plan.log_lines
                .push(format!(" - WARNING: Network '{network}' is not mapped to group '{group}'"));
        }
        Ok(plan)
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Connection>) -> Option<Hook> {
        Connection::hook("network-disconnect", state, &self.group_name)
    }

    fn hook_env(&self, _states: &HookStates<'_>, plan: &Connection) -> HookEnv {
        plan.hook_env()
    }

    fn steps(&self, plan: &Connection, _done: &[StepRecord]) -> Vec<Step> {
        let network = &plan.network.name;
        let group = &plan.group.name;
        vec![plan.step(format!("disconnect network {network} from {group}"))]
    }
}
