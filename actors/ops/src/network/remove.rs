//! OP_NETWORK_REMOVE: removes a network.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Network;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::NetworkRemove;
use gantry_model::rpc::facts::Facts;

use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit, format_names, wrong_state};

impl LogicalUnit for NetworkRemove {
    type Plan = Network;

    const ON_MASTER_ONLY: bool = true;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        super::lock(state, &self.network_name)
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Network, Fault> {
        let network = state.find_network(&self.network_name)?;
        if network.private.is_some() {
            let mut users = state.network_users(network.uuid);
            users.retain(|instance| instance.deleted.is_none());
            return match format_names(users.iter().map(|instance| &instance.name)) {
                Some(names) => Err(wrong_state(format!(
                    "these instances use network {}: {names}; remove them or their interfaces \
                     first",
                    network.name
                ))),
                None => Ok(network.as_ref().clone()),
            };
        }
        match format_names(state.groups_connected_to(network.uuid).map(|group| &group.name)) {
            Some(groups) => Err(wrong_state(format!(
                "Network still connected to node groups {groups}; run `gnt-network disconnect {}`",
                network.name
            ))),
            None => Ok(network.as_ref().clone()),
        }
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Network>) -> Option<Hook> {
        Some(Hook::for_master("network-remove", HookObject::Network, state))
    }

    fn hook_env(&self, _states: &HookStates<'_>, network: &Network) -> HookEnv {
        super::hook_env(network)
    }

    fn steps(&self, network: &Network, _done: &[StepRecord]) -> Vec<Step> {
        let remove = StepAction::change(ConfigDelta::NetworkRemove { network: network.uuid });
        let mut steps = vec![Step::new(format!("remove network {}", network.name), remove)];
        steps.extend(network.private.as_ref().map(|_| super::await_nodes_step()));
        steps
    }
}
