//! Partitioning of nodes into sets that can be emptied at the same time.

use crate::cluster::{Change, Cluster, Layout};
use crate::index::{InstanceIdx, NodeIdx};

/// Nodes that are empty at the same time, and the layout that achieves this.
#[derive(Clone, Debug)]
pub(super) struct EmptiedNodes {
    pub(super) nodes: Vec<NodeIdx>,
    pub(super) layout: Layout,
}

/// A class of instances to move off a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InstanceClass {
    /// DRBD primary instances, which fail over to their secondary node.
    Redundant,
    /// Instances on shared storage, which can migrate to any node.
    Shared,
    /// All instances without a secondary node. They move to any node where they fit.
    NonRedundant,
    /// DRBD secondary instances, which get a new secondary node.
    Secondaries,
}

impl InstanceClass {
    fn instances_on(self, cluster: &Cluster, layout: &Layout, node: NodeIdx) -> Vec<InstanceIdx> {
        let has_secondary = |&instance: &InstanceIdx| cluster.demand(instance).has_secondary;
        match self {
            Self::Redundant => layout.primaries(node).filter(has_secondary).collect(),
            Self::Shared => {
                let is_shared = |&instance: &InstanceIdx| cluster.is_externally_mirrored(instance);
                layout.primaries(node).filter(is_shared).collect()
            }
            Self::NonRedundant => {
                layout.primaries(node).filter(|instance| !has_secondary(instance)).collect()
            }
            Self::Secondaries => layout.secondaries(node).collect(),
        }
    }

    /// Moves an instance to its secondary node, or to the first of `targets` where it fits, and
    /// returns the change that undoes this. The secondary node is never emptied at the same time.
    fn move_instance(
        self,
        cluster: &Cluster,
        layout: &mut Layout,
        instance: InstanceIdx,
        mut targets: impl Iterator<Item = NodeIdx>,
        force: bool,
    ) -> Option<Change> {
        match self {
            Self::Redundant => {
                let node = layout.placement(instance).secondary?;
                let is_online = !cluster.capacity(node).is_offline;
                is_online.then(|| layout.swap_roles(cluster, instance)).flatten()
            }
            Self::Shared | Self::NonRedundant => {
                targets.find_map(|node| layout.move_primary(cluster, instance, node, force))
            }
            Self::Secondaries => {
                targets.find_map(|node| layout.move_secondary(cluster, instance, node))
            }
        }
    }
}

/// Which instances to move off nodes, and where they may go.
#[derive(Clone, Copy, Debug)]
pub(super) struct EmptyingStrategy<'a> {
    /// The online nodes.
    pub(super) targets: &'a [NodeIdx],
    /// The classes of instances to move off each node, in order.
    pub(super) classes: &'a [InstanceClass],
    /// Whether to exceed a target's soft limits only if no other target fits.
    pub(super) prefers_soft_limits: bool,
}

impl EmptyingStrategy<'_> {
    /// Partitions `nodes` into sets whose instances fit on the remaining nodes, and passes each set
    /// to `on_set`.
    ///
    /// # Errors
    /// `error` if a node cannot be emptied even on its own, or the error that `on_set` returns.
    pub(super) fn partition<E>(
        &self,
        cluster: &Cluster,
        layout: &Layout,
        nodes: &[NodeIdx],
        error: E,
        mut on_set: impl FnMut(EmptiedNodes) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut remaining = nodes.to_vec();
        while !remaining.is_empty() {
            let emptied = self.empty_nodes(cluster, layout, &mut remaining);
            if emptied.nodes.is_empty() {
                return Err(error);
            }
            on_set(emptied)?;
        }
        Ok(())
    }

    /// Empties as many of `nodes` as possible, one at a time, onto the nodes that stay in service.
    /// The nodes that could not be emptied remain in `nodes`.
    fn empty_nodes(
        &self,
        cluster: &Cluster,
        layout: &Layout,
        nodes: &mut Vec<NodeIdx>,
    ) -> EmptiedNodes {
        let mut emptied = EmptiedNodes { nodes: Vec::new(), layout: layout.clone() };
        let mut is_emptied = vec![false; layout.loads.len()];
        nodes.retain(|&node| {
            let group = cluster.capacity(node).group;
            let can_take = |&other: &NodeIdx| {
                other != node
                    && !is_emptied[other.index()]
                    && cluster.capacity(other).group == group
            };
            let is_empty = self.empty_node(cluster, &mut emptied.layout, node, &can_take).is_some();
            if is_empty {
                emptied.nodes.push(node);
                is_emptied[node.index()] = true;
            }
            !is_empty
        });
        emptied
    }

    /// Moves each instance to the first node where it fits. If one instance fits nowhere, rolls
    /// back all moves and returns `None`.
    fn empty_node(
        &self,
        cluster: &Cluster,
        layout: &mut Layout,
        node: NodeIdx,
        can_take: &dyn Fn(&NodeIdx) -> bool,
    ) -> Option<()> {
        let before = (*layout.load(node), layout.node_instances[node.index()].clone());
        let mut undo: Vec<Change> = Vec::new();
        for &class in self.classes {
            for instance in class.instances_on(cluster, layout, node) {
                let mut try_move = |force| {
                    let targets = self.targets.iter().copied().filter(can_take);
                    class.move_instance(cluster, layout, instance, targets, force)
                };
                let goes_anywhere =
                    matches!(class, InstanceClass::Shared | InstanceClass::NonRedundant);
                let spares_reserve = self.prefers_soft_limits && goes_anywhere;
                let unforced = if spares_reserve { try_move(false) } else { None };
                if let Some(change) = unforced.or_else(|| try_move(true)) {
                    undo.push(change);
                    continue;
                }
                for change in undo.iter().rev() {
                    layout.apply(cluster, change);
                }
                // Also restore the order of the node's instances.
                (layout.loads[node.index()], layout.node_instances[node.index()]) = before;
                return None;
            }
        }
        Some(())
    }
}

/// Fails over the DRBD primary instances of the nodes. Returns `None` if one does not fit.
pub(super) fn migrate_off(cluster: &Cluster, mut emptied: EmptiedNodes) -> Option<EmptiedNodes> {
    for &node in &emptied.nodes {
        for instance in InstanceClass::Redundant.instances_on(cluster, &emptied.layout, node) {
            emptied.layout.swap_roles(cluster, instance)?;
        }
    }
    Some(emptied)
}
