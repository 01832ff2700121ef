//! OP_NETWORK_RENAME: renames a network.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Network;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::NetworkRename;
use gantry_model::rpc::facts::Facts;

use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit};

impl LogicalUnit for NetworkRename {
    /// The network before the rename.
    type Plan = Network;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        super::lock(state, &self.network_name)
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Network, Fault> {
        super::check_new_name(state, "new_name", &self.new_name)?;
        Ok(state.find_network(&self.network_name)?.as_ref().clone())
    }

    /// The hook runs on the master and on the nodes of all connected groups.
    fn hook(&self, state: &ClusterState, _plan: Option<&Network>) -> Option<Hook> {
        let groups = state.groups_connected_to(state.find_network(&self.network_name).ok()?.uuid);
        let nodes = groups.flat_map(|group| state.nodes_in(group.uuid)).map(|node| node.uuid);
        let nodes = state.master.into_iter().chain(nodes).collect();
        Some(Hook::for_nodes("network-rename", HookObject::Network, nodes))
    }

    fn hook_env(&self, _states: &HookStates<'_>, old: &Network) -> HookEnv {
        HookEnv::for_target(&old.name).set("OLD_NAME", &old.name).set("NEW_NAME", &self.new_name)
    }

    fn steps(&self, old: &Network, _done: &[StepRecord]) -> Vec<Step> {
        let new = Network { name: self.new_name.clone(), ..old.clone() };
        vec![super::store_step("rename", &new, Some(old.serial))]
    }

    fn result(&self, _plan: &Network, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(self.new_name.clone())
    }
}
