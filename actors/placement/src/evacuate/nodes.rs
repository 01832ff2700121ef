//! Evacuation of nodes within their node group.

use super::instance::evacuate_instance;
use super::{EvacuateMode, Evacuation};
use crate::cluster::{Cluster, Layout};
use crate::index::{InstanceIdx, NodeIdx};

/// Moves the instances, one at a time, to other nodes of their group. No instance goes to a node
/// that any of them has to leave.
pub fn evacuate(
    cluster: &Cluster,
    layout: &mut Layout,
    instances: &[InstanceIdx],
    mode: EvacuateMode,
    force: bool,
) -> Evacuation {
    let mut is_excluded = vec![false; layout.loads.len()];
    for node in cluster.nodes() {
        is_excluded[node.index()] = cluster.capacity(node).is_offline;
    }
    for &instance in instances {
        let placement = layout.placement(instance);
        let secondary = placement.secondary.filter(|_| cluster.demand(instance).has_secondary);
        let primary = (mode != EvacuateMode::Secondary).then_some(placement.primary);
        let secondary = secondary.filter(|_| mode != EvacuateMode::Primary);
        for node in primary.into_iter().chain(secondary) {
            is_excluded[node.index()] = true;
        }
    }
    let mut evacuation = Evacuation::default();
    for &instance in instances {
        let primary = cluster.description.instance(instance).primary;
        let members = cluster.nodes_of(cluster.capacity(primary).group);
        let is_target = |node: &NodeIdx| !is_excluded[node.index()] && *node != primary;
        let targets: Vec<NodeIdx> = members.iter().copied().filter(is_target).collect();
        let moves = evacuate_instance(cluster, layout, instance, mode, &members, &targets, force);
        evacuation.record(cluster, layout, instance, moves);
    }
    evacuation
}
