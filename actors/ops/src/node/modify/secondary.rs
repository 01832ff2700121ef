//! Validates a change of a node's secondary IP. Either all nodes have one or none does.
//!
//! Whether the node really has the address is checked later, when disks replicate over it.

use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::opcodes::NodeSetParams;

/// Checks the new secondary IP, and returns a warning for the job log if there is one.
pub(super) fn check(
    op: &NodeSetParams,
    state: &ClusterState,
    node: &Node,
) -> Result<Option<String>, Fault> {
    let Some(secondary) = op.secondary_ip else { return Ok(None) };
    let Some(master) = state.master.and_then(|master| state.nodes.get(&master)) else {
        return Ok(None);
    };
    let is_primary_ip = node.host().parse() == Ok(secondary);
    let forced = op.force && node.uuid == master.uuid;
    let (error, warning) = match (master.own_secondary_ip().is_some(), is_primary_ip) {
        (false, false) => (
            "Changing the secondary ip on a single-homed cluster requires the --force option to \
             be passed, and the target node to be the master",
            "Transitioning from single-homed to multi-homed cluster; all nodes will require a \
             secondary IP address",
        ),
        (true, true) => (
            "Cannot set the secondary IP to be the same as the primary IP on a multi-homed \
             cluster, unless the --force option is passed, and the target node is the master",
            "Transitioning from multi-homed to single-homed cluster; secondary IP addresses will \
             have to be removed",
        ),
        (true, false) | (false, true) => {
            return check_unique(secondary, state, node).map(|()| None);
        }
    };
    if forced {
        Ok(Some(format!(" - WARNING: {warning}")))
    } else {
        Err(Fault::new(FaultCode::WrongInput, error))
    }
}

fn check_unique(
    secondary: std::net::IpAddr,
    state: &ClusterState,
    node: &Node,
) -> Result<(), Fault> {
    let others = state.nodes.values().filter(|other| other.uuid != node.uuid);
    match others.into_iter().find(|other| other.secondary_ip == Some(secondary)) {
        Some(other) => {
            let text = format!("{secondary} is the secondary ip of node {}", other.name);
            Err(Fault::new(FaultCode::ResourceNotUnique, text))
        }
        None => Ok(()),
    }
}
