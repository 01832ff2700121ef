//! OP_NODE_ADD: adds a node that has presented its join token.

use std::net::IpAddr;
use std::sync::Arc;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::{JoinOptions, Node, host_of};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::GroupUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::NodeAdd;
use gantry_model::rpc::facts::Facts;
use serde::{Deserialize, Serialize};

use self::readd::ReaddPlan;
pub use self::readd::check_readd;
use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit, big_lock};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    /// The new node. `None` if it has already joined with this key, or is being re-added.
    node: Option<Node>,
    /// The plan for re-adding an existing node.
    readd: Option<ReaddPlan>,
}

impl LogicalUnit for NodeAdd {
    type Plan = Plan;
    const ON_MASTER_ONLY: bool = true;

    fn check_arguments(&self) -> Result<(), Fault> {
        check_address(&self.address)
    }

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(big_lock())
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let refuse = |text: &str| Err(Fault::new(FaultCode::Forbidden, text));
        let Some(token) = state.tokens.get(&self.secret_hash) else {
            return refuse("the join token is not known to this cluster");
        };
        if token.node_name != self.node_name || token.node != self.node_uuid {
            return refuse("the join token is for another node");
        }
        if token.join_options != self.join_options || token.readd != self.readd {
            return refuse("the join token was issued with different node options");
        }
        if token.has_expired(facts.now) {
            return refuse("the join token has expired");
        }
        match &token.redeemed_by {
            Some(key) if *key != self.key_hash => {
                return refuse("the join token has already been used");
            }
            Some(_) if state.nodes.contains_key(&self.node_uuid) => {
                return Ok(Plan { node: None, readd: None });
            }
            _ => {}
        }
        if let Some(change) = &self.readd {
            let again = ReaddPlan::check(self, state, change)?;
            return Ok(Plan { node: None, readd: Some(again) });
        }
        let options = &self.join_options;
        let group = check_join_options(state, options)?;
        let uuid = self.node_uuid;
        let name = self.node_name.clone();
        let node = Node {
            master_candidate: options.master_capable && state.pool_needs_candidate(),
            master_capable: options.master_capable,
            vm_capable: options.vm_capable,
            secondary_ip: options.secondary_ip,
            ndparams: options.ndparams.clone(),
            hv_state: options.hv_state.clone(),
            disk_state: options.disk_state.clone(),
            witness: options.witness,
            cpu_level: self.cpu_level,
            ..Node::new(uuid, name, self.address.clone(), group, facts.now)
        };
        check_addresses(state, &node)?;
        Ok(Plan { node: Some(node), readd: None })
    }

    /// The hook does not run on the new node, which cannot be reached until it is a member.
    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        let others = state.nodes.keys().copied().filter(|node| *node != self.node_uuid);
        Some(Hook::for_nodes("node-add", HookObject::Node, others.collect()))
    }

    fn hook_env(&self, _states: &HookStates<'_>, _plan: &Plan) -> HookEnv {
        let primary = host_of(&self.address);
        let options = &self.join_options;
        let secondary =
            options.secondary_ip.map_or_else(|| primary.to_owned(), |ip| ip.to_string());
        HookEnv::for_target(&self.node_name)
            .set("NODE_NAME", &self.node_name)
            .set("NODE_PIP", primary)
            .set("NODE_SIP", secondary)
            .set_flag("MASTER_CAPABLE", options.master_capable)
            .set_flag("VM_CAPABLE", options.vm_capable)
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        let redeem = ConfigDelta::TokenRedeem {
            secret_hash: self.secret_hash.clone(),
            key_hash: self.key_hash.clone(),
        };
        if let Some(again) = &plan.readd {
            return again.steps(&self.node_name, redeem);
        }
        let Some(node) = &plan.node else { return Vec::new() };
        let action = StepAction::Config(vec![redeem, ConfigDelta::NodeAdd(Box::new(node.clone()))]);
        let message = format!("* adding node {} to the cluster", node.name);
        vec![Step::new(format!("add node {}", node.name), action).with_message(message)]
    }
}

/// Validates a new node's join options as far as possible before the node connects, and returns
/// its node group.
///
/// It is called when the token is issued, so that the operator sees errors immediately, and again
/// when the node joins, because the cluster may have changed in the meantime.
pub fn check_join_options(state: &ClusterState, options: &JoinOptions) -> Result<GroupUuid, Fault> {
    let refuse = |code, text: String| Err(Fault::new(code, text));
    options.check().map_err(|error| Fault::new(FaultCode::WrongInput, error.to_string()))?;
    let group = target_group(state, options)?;
    let Some(secondary) = options.secondary_ip else {
        let version =
            state.cluster.as_ref().and_then(|cluster| cluster.settings.primary_ip_version);
        if version == Some(6) {
            let text = "When using a IPv6 primary address, a valid IPv4 address must be given as \
                        secondary";
            return refuse(FaultCode::WrongInput, text.into());
        }
        if master_has_secondary(state) {
            return refuse(FaultCode::WrongInput, NO_SECONDARY_IP_MESSAGE.into());
        }
        return Ok(group);
    };
    match state.nodes.values().find(|node| uses_address(node, secondary)) {
        Some(node) => Err(address_conflict_error(node)),
        None => Ok(group),
    }
}

/// Ganeti's message. Either all nodes have a secondary IP or none does.
const NO_SECONDARY_IP_MESSAGE: &str =
    "The master has a secondary ip but the new node doesn't have one";

fn target_group(state: &ClusterState, options: &JoinOptions) -> Result<GroupUuid, Fault> {
    match (options.group, state.groups.len()) {
        (Some(group), _) if state.groups.contains_key(&group) => Ok(group),
        (Some(group), _) => {
            let text = format!("Node group '{group}' not found");
            Err(Fault::new(FaultCode::UnknownEntity, text))
        }
        (None, 0 | 1) => {
            let none = || Fault::new(FaultCode::InternalError, "there is no node group");
            state.groups.keys().next().copied().ok_or_else(none)
        }
        (None, _) => {
            let text = "More than one node group exists. Target group must be specified \
                        explicitly.";
            Err(Fault::new(FaultCode::WrongInput, text))
        }
    }
}

fn master_has_secondary(state: &ClusterState) -> bool {
    let master = state.master.and_then(|master| state.nodes.get(&master));
    master.is_some_and(|master| master.own_secondary_ip().is_some())
}

fn uses_address(node: &Node, address: IpAddr) -> bool {
    node.secondary_ip == Some(address) || node.host().parse() == Ok(address)
}

fn address_conflict_error(node: &Node) -> Fault {
    let text = format!("New node ip address(es) conflict with existing node {}", node.name);
    Fault::new(FaultCode::ResourceNotUnique, text)
}

/// Checks that `address` has the form `host:port` and can identify a node's daemon.
pub(super) fn check_address(address: &str) -> Result<(), Fault> {
    // Debian resolves every host's own name to 127.0.1.1.
    let is_ambiguous = |ip: IpAddr| ip.is_unspecified() || ip == IpAddr::from([127, 0, 1, 1]);
    match address.rsplit_once(':') {
        Some((host, _)) if host.parse().is_ok_and(is_ambiguous) => {
            let text = format!("address {address:?} does not identify a machine");
            Err(Fault::new(FaultCode::WrongInput, text))
        }
        Some((host, port))
            if !host.is_empty() && port.parse::<u16>().is_ok_and(|number| number > 0) =>
        {
            Ok(())
        }
        _ => {
            let text = format!("address {address:?} is not of the form host:port");
            Err(Fault::new(FaultCode::WrongInput, text))
        }
    }
}

/// Checks that no other node uses this node's address. Nodes may share a host if their ports
/// differ, as in a demo cluster on one machine.
pub(super) fn check_not_taken(state: &ClusterState, new: &Node) -> Result<(), Fault> {
    let primary: Option<IpAddr> = new.host().parse().ok();
    let taken = |node: &&Arc<Node>| {
        node.address == new.address || (primary.is_some() && node.own_secondary_ip() == primary)
    };
    let mut others = state.nodes.values().filter(|node| node.uuid != new.uuid);
    match others.find(taken) {
        Some(node) => Err(address_conflict_error(node)),
        None => Ok(()),
    }
}

/// Checks the addresses of a joining node.
pub(crate) fn check_addresses(state: &ClusterState, new: &Node) -> Result<(), Fault> {
    check_not_taken(state, new)?;
    check_secondary(state, new)
}

/// Checks that a new node has a secondary IP if and only if the master has one.
fn check_secondary(state: &ClusterState, new: &Node) -> Result<(), Fault> {
    let text = match (master_has_secondary(state), new.own_secondary_ip().is_some()) {
        (false, true) => "The master has no secondary ip but the new node has one",
        (true, false) => NO_SECONDARY_IP_MESSAGE,
        (true, true) | (false, false) => return Ok(()),
    };
    Err(Fault::new(FaultCode::WrongInput, text))
}

mod readd;
#[cfg(test)]
mod tests;
