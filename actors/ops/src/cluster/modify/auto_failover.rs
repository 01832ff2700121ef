//! Checks for enabling automatic failover.
//!
//! The failover itself is described at [`gantry_engine::automation::Fencing`].

use std::collections::BTreeSet;

use gantry_engine::state::ClusterState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;

/// The maximum number of instances that get their own warning. The rest are only counted.
const WARNINGS_MAX: usize = 20;

/// Returns a warning for each instance that would not fail over.
///
/// # Errors
/// `WrongState` if fewer than three nodes are in use or no node can be fenced.
pub(super) fn check(state: &ClusterState) -> Result<Vec<String>, Fault> {
    let refuse = |text: &str| Err(Fault::new(FaultCode::WrongState, text));
    if state.other_online_nodes().count() < 2 {
        return refuse(
            "auto_failover needs three nodes in use: with two, Gantry cannot tell which one is \
             cut off",
        );
    }
    if !state.nodes.values().any(|node| state.has_fencing_method(node)) {
        return refuse(
            "auto_failover: Gantry cannot confirm that a machine is dead, because no node has an \
             oob_program, fence_agent or watchdog; set one with `gnt-group modify \
             --node-parameters`",
        );
    }
    let obstacle = |instance: &std::sync::Arc<gantry_model::config::Instance>| {
        Some((instance.name.clone(), state.failover_blocker(instance)?))
    };
    let unprotected: Vec<_> = state.instances.values().filter_map(obstacle).collect();
    let line = |(name, reason)| {
        format!(" - WARNING: instance {name} will not fail over if its node dies: {reason}")
    };
    let n_more = unprotected.len().saturating_sub(WARNINGS_MAX);
    let mut lines: Vec<String> = unprotected.into_iter().take(WARNINGS_MAX).map(line).collect();
    if n_more > 0 {
        lines.push(format!(" - WARNING: {n_more} more instances will not fail over"));
    }
    Ok(lines)
}

/// Returns the online nodes that may write to a mirrored disk.
pub(super) fn writer_nodes(state: &ClusterState) -> BTreeSet<NodeUuid> {
    let is_online = |node: &NodeUuid| state.nodes.get(node).is_some_and(|node| !node.offline);
    state.replicas.values().map(|set| set.writer).filter(is_online).collect()
}
