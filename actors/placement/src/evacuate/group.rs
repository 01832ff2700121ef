//! Moving instances to another node group.

use super::instance::evacuate_instance;
use super::{EvacuateError, EvacuateMode, Evacuation};
use crate::allocate::{AllocateOptions, AllocationRequest};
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
    let source_groups: Vec<GroupIdx> =
        instances.iter().map(|&instance| group_of(cluster, instance)).collect();
    let all_groups: Vec<GroupIdx> =
        (0..cluster.description.groups.len()).map(GroupIdx::new).collect();
    let requested = if groups.is_empty() { &all_groups } else { groups };
    let target_groups: Vec<GroupIdx> =
        requested.iter().copied().filter(|group| !source_groups.contains(group)).collect();
    let mut evacuation = Evacuation::default();
    for &instance in instances {
        // Choose the group as if the instance were new.
        let copy = cluster.description.instance(instance).clone();
        let n_nodes = copy.template.n_nodes();
        let probe = cluster.add_instance(copy);
        let request = AllocationRequest { instance: probe, n_nodes, group: None };
        let result = request.find_group(cluster, layout, options, Some(&target_groups));
        cluster.remove_last_instance();
        let moves = result.map_err(EvacuateError::NoGroup).and_then(|(group, ..)| {
            let members = cluster.nodes_of(group);
            let is_online = |node: &NodeIdx| !cluster.capacity(*node).is_offline;
            let targets: Vec<NodeIdx> = members.iter().copied().filter(is_online).collect();
            evacuate_instance(
                cluster,
                layout,
                instance,
                EvacuateMode::All,
                &members,
                &targets,
                false,
            )
        });
        evacuation.record(cluster, layout, instance, moves);
    }
    evacuation
}
