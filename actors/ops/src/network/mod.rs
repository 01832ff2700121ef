//! Logical units for networks, and their shared helpers.

mod add;
mod add_forward;
mod connect;
mod create;
mod disconnect;
mod modify;
pub(crate) mod overlaps;
mod remove;
mod remove_forward;
mod rename;
mod set_firewall;
mod survey;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::{Network, NicParams, NodeGroup};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::Serial;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Reconciled, Step, StepAction};
use gantry_model::names::{GroupName, NetworkName};
use serde::{Deserialize, Serialize};

use super::{Hook, HookEnv, HookObject, group, log_entry, one_stage, wrong_state};

/// Returns a stage that locks only the network.
fn lock(state: &ClusterState, name: &NetworkName) -> Result<LockStage, Fault> {
    Ok(one_stage([(LockName::network(state.find_network(name)?.uuid), LockMode::Exclusive)]))
}

fn check_new_name(state: &ClusterState, field: &str, name: &NetworkName) -> Result<(), Fault> {
    group::check_new_name(field, name.as_str())?;
    match state.find_network(name) {
        Ok(_) => {
            let text = format!("{field}: network '{name}' already exists");
            Err(Fault::new(FaultCode::AlreadyExists, text))
        }
        Err(_) => Ok(()),
    }
}

fn hook_env(network: &Network) -> HookEnv {
    HookEnv::for_target(&network.name).with_network("", network)
}

/// Returns the step that stores a network. `expected` is its old serial, or `None` if it is new.
fn store_step(verb: &str, network: &Network, expected: Option<Serial>) -> Step {
    let set = ConfigDelta::NetworkSet { expected, network: Box::new(network.clone()) };
    Step::new(format!("{verb} network {}", network.name), StepAction::change(set))
}

/// Returns the step that waits until the nodes have applied a change of a private network. Its
/// failure is only a warning, because the master keeps trying.
fn await_nodes_step() -> Step {
    Step::new("update the networks of the nodes", StepAction::Await(Reconciled::Networks))
        .may_fail()
}

/// Refuses an operation that only networks from `network add` have.
fn refuse_private(network: &Network, reason: &str) -> Result<(), Fault> {
    if network.private.is_some() {
        return Err(wrong_state(format!("network {} is private, so {reason}", network.name)));
    }
    Ok(())
}

/// The plan for connecting a network to a node group, or disconnecting it.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Connection {
    network: Network,
    group: NodeGroup,
    /// The new connection parameters, or `None` for no connection.
    params: Option<NicParams>,
    /// Lines for the job log.
    log_lines: Vec<String>,
    /// Whether `network` has more reserved addresses than the stored one.
    reserves_addresses: bool,
}

impl Connection {
    /// Looks up the current connection.
    fn find(state: &ClusterState, network: &NetworkName, group: &GroupName) -> Result<Self, Fault> {
        let network = state.find_network(network)?.as_ref().clone();
        refuse_private(&network, "all node groups are always connected to it")?;
        let group = group::find(state, group)?.clone();
        let params = group.networks.get(&network.uuid).cloned();
        Ok(Self { network, group, params, log_lines: Vec::new(), reserves_addresses: false })
    }

    /// Returns a hook that runs on the group's nodes.
    fn hook(name: &'static str, state: &ClusterState, group: &GroupName) -> Option<Hook> {
        let nodes = state.nodes_in(group::find(state, group).ok()?.uuid).map(|node| node.uuid);
        Some(Hook::for_nodes(name, HookObject::Network, nodes.collect()))
    }

    fn hook_env(&self) -> HookEnv {
        let env = hook_env(&self.network).set("GROUP_NAME", &self.group.name);
        match self.params.as_ref().or(self.group.networks.get(&self.network.uuid)) {
            Some(params) => env
                .set("GROUP_NETWORK_MODE", params.mode)
                .set("GROUP_NETWORK_LINK", &params.link)
                .set("GROUP_NETWORK_VLAN", &params.vlan),
            None => env,
        }
    }

    fn step(&self, name: String) -> Step {
        let network = self.network.uuid;
        let group = self.group.uuid;
        let params = self.params.clone();
        let mut deltas = vec![ConfigDelta::NetworkConnect { network, group, params }];
        if self.reserves_addresses {
            let network = Box::new(self.network.clone());
            deltas.push(ConfigDelta::NetworkSet { expected: Some(network.serial), network });
        }
        Step::new(name, StepAction::Config(deltas))
            .with_optional_message(log_entry(&self.log_lines))
    }
}

#[cfg(test)]
mod addressing_tests;
#[cfg(test)]
mod private_tests;
#[cfg(test)]
mod tests;
