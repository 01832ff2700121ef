//! Moving instances to another node group.

use super::instance::leave;
use super::{EvacuateError, EvacuateMode, Evacuation};
use crate::allocate::{AllocateOptions, Wanted};
use crate::cluster::{Cluster, Layout};
use crate::index::{GroupIdx, InstanceIdx, NodeIdx};

/// Moves each instance to the best of `groups`, or of all groups if `groups` is empty. The groups
/// that the instances come from are excluded.
pub fn change_group(
    cluster: &mut Cluster,
    layout: &mut Layout,
    instances: &[InstanceIdx],
    groups: &[GroupIdx],
    options: &AllocateOptions,
) -> Evacuation {
    let group_of = |cluster: &Cluster, instance: InstanceIdx| {
        cluster.capacity(cluster.description.instance(instance).primary).group
    };
    let left: Vec<GroupIdx> = instances.iter().map(|&i| group_of(cluster, i)).collect();
    let all: Vec<GroupIdx> = (0..cluster.description.groups.len()).map(GroupIdx::of).collect();
    let named = if groups.is_empty() { &all } else { groups };
    let wanted: Vec<GroupIdx> = named.iter().copied().filter(|g| !left.contains(g)).collect();
    let mut evacuation = Evacuation::default();
    for &instance in instances {
        // Choose the group as if the instance were new.
        let copy = cluster.description.instance(instance).clone();
        let n_nodes = copy.template.n_nodes();
        let probe = cluster.add_instance(copy);
        let wish = Wanted { instance: probe, n_nodes, group: None };
        let found = wish.find_group(cluster, layout, options, Some(&wanted));
        cluster.remove_last_instance();
        let moves = found.map_err(EvacuateError::NoGroup).and_then(|(group, ..)| {
            let members = cluster.nodes_of(group);
            let is_online = |node: &NodeIdx| !cluster.capacity(*node).is_offline;
            let targets: Vec<NodeIdx> = members.iter().copied().filter(is_online).collect();
            leave(cluster, layout, instance, EvacuateMode::All, &members, &targets, false)
        });
        evacuation.note(cluster, layout, instance, moves);
    }
    evacuation
}
