//! Moves outside the balancer's rules, for emptying nodes before a reboot and for undoing moves.

use super::{Change, Cluster, Layout, Placement};
use crate::index::{InstanceIdx, NodeIdx};

impl Layout {
    /// Computes the change that gives an instance another placement, even if it does not fit there.
    pub(crate) fn forced_change(
        &self,
        cluster: &Cluster,
        instance: InstanceIdx,
        placement: Placement,
    ) -> Change {
        let old = self.placement(instance);
        let demand = cluster.demand(instance);
        let mut loads = [(old.primary, self.primary_load_without(cluster, instance)); 4];
        let mut n_loads = 1;
        if let Some(node) = old.secondary {
            loads[1] = (node, self.secondary_load_without(cluster, instance, node));
            n_loads = 2;
        }
        let mut position_of =
            |node: NodeIdx| match loads[..n_loads].iter().position(|(touched, _)| *touched == node)
            {
                Some(index) => index,
                None => {
                    loads[n_loads] = (node, *self.load(node));
                    n_loads += 1;
                    n_loads - 1
                }
            };
        let primary = position_of(placement.primary);
        let secondary = placement.secondary.map(&mut position_of);
        let n_own = u32::from(placement.primary == old.primary);
        let residents = &self.node_instances[placement.primary.index()];
        let n_conflicts = residents.n_conflicts(demand, n_own);
        let misplacement = cluster.misplacement(demand, placement);
        loads[primary].1.add_primary_unchecked(
            cluster.capacity(placement.primary),
            demand,
            n_conflicts,
            misplacement,
        );
        if let (Some(index), Some(node)) = (secondary, placement.secondary) {
            let peer_memory = self.node_instances[node.index()].peers.get(placement.primary)
                + demand.failover_memory_mib;
            loads[index].1.add_secondary_unchecked(cluster.capacity(node), demand, peer_memory);
        }
        Change::new(instance, placement, &loads[..n_loads])
    }

    /// Moves an instance to another primary node. Returns the change that restores that node, or
    /// `None` if the instance does not fit. `force` ignores soft limits such as the N+1 reserve.
    pub(crate) fn move_primary(
        &mut self,
        cluster: &Cluster,
        instance: InstanceIdx,
        node: NodeIdx,
        force: bool,
    ) -> Option<Change> {
        let old = self.placement(instance);
        let placement = Placement { primary: node, secondary: None };
        let change = self.admit(cluster, instance, placement, force).ok()?;
        let source_load = self.primary_load_without(cluster, instance);
        let placement = Placement { primary: node, ..old };
        let (_, load) = change.loads().next()?;
        let undo = Change::new(instance, old, &[(node, *self.load(node))]);
        self.apply(
            cluster,
            &Change::new(instance, placement, &[(node, load), (old.primary, source_load)]),
        );
        Some(undo)
    }

    /// Moves an instance's replica to another secondary node. Returns the change that restores that
    /// node, or `None` if the replica does not fit.
    pub(crate) fn move_secondary(
        &mut self,
        cluster: &Cluster,
        instance: InstanceIdx,
        node: NodeIdx,
    ) -> Option<Change> {
        let old = self.placement(instance);
        let demand = cluster.demand(instance);
        let secondary = old.secondary.filter(|_| node != old.primary)?;
        let mut load = *self.load(node);
        let peer_memory =
            self.node_instances[node.index()].peers.get(old.primary) + demand.failover_memory_mib;
        load.add_secondary(cluster.capacity(node), demand, peer_memory, false, true).ok()?;
        let source_load = self.secondary_load_without(cluster, instance, secondary);
        let placement = Placement { secondary: Some(node), ..old };
        let undo = Change::new(instance, old, &[(node, *self.load(node))]);
        self.apply(
            cluster,
            &Change::new(instance, placement, &[(node, load), (secondary, source_load)]),
        );
        Some(undo)
    }

    /// Swaps an instance's primary and secondary nodes. Returns the change that restores the new
    /// primary node, or `None` if the instance does not fit.
    pub(crate) fn swap_roles(
        &mut self,
        cluster: &Cluster,
        instance: InstanceIdx,
    ) -> Option<Change> {
        let old = self.placement(instance);
        let demand = cluster.demand(instance);
        let secondary = old.secondary?;
        self.check_devices(cluster, instance, secondary).ok()?;
        let placement = Placement { primary: secondary, secondary: Some(old.primary) };
        let mut primary_load = self.secondary_load_without(cluster, instance, secondary);
        let misplacement = cluster.misplacement(demand, placement);
        primary_load
            .add_primary(cluster.capacity(secondary), demand, 0, misplacement, true)
            .ok()?;
        let mut secondary_load = self.primary_load_without(cluster, instance);
        let peer_memory = self.node_instances[old.primary.index()].peers.get(secondary)
            + demand.failover_memory_mib;
        let capacity = cluster.capacity(old.primary);
        secondary_load.add_secondary(capacity, demand, peer_memory, false, true).ok()?;
        let loads = [(secondary, primary_load), (old.primary, secondary_load)];
        let undo = Change::new(instance, old, &[(secondary, *self.load(secondary))]);
        self.apply(cluster, &Change::new(instance, placement, &loads));
        Some(undo)
    }
}
