//! Moves outside the balancer's rules, for emptying nodes before a reboot and for undoing moves.

use super::{Change, Cluster, Layout, Place};
use crate::index::{InstanceIdx, NodeIdx};

impl Layout {
    /// Computes the change that gives an instance another placement, even if it does not fit there.
    pub(crate) fn displaced(
        &self,
        cluster: &Cluster,
        instance: InstanceIdx,
        place: Place,
    ) -> Change {
        let old = self.place(instance);
        let demand = cluster.demand(instance);
        let mut loads = [(old.primary, self.without_primary(cluster, instance)); 4];
        let mut n_loads = 1;
        if let Some(node) = old.secondary {
            loads[1] = (node, self.without_secondary(cluster, instance, node));
            n_loads = 2;
        }
        let mut at = |node: NodeIdx| match loads[..n_loads].iter().position(|(n, _)| *n == node) {
            Some(at) => at,
            None => {
                loads[n_loads] = (node, *self.load(node));
                n_loads += 1;
                n_loads - 1
            }
        };
        let primary = at(place.primary);
        let secondary = place.secondary.map(&mut at);
        let n_own = u32::from(place.primary == old.primary);
        let residents = &self.residents[place.primary.at()];
        let against = (residents.n_conflicts(demand, n_own), cluster.misplacement(demand, place));
        loads[primary].1.put_primary(cluster.capacity(place.primary), demand, against);
        if let (Some(at), Some(node)) = (secondary, place.secondary) {
            let kept = self.residents[node.at()].peers.of(place.primary) + demand.kept_memory_mib;
            loads[at].1.put_secondary(cluster.capacity(node), demand, kept);
        }
        Change::new(instance, place, &loads[..n_loads])
    }

    /// Moves an instance to another primary node. Returns the change that restores that node, or
    /// `None` if the instance does not fit. `force` ignores soft limits such as the N+1 reserve.
    pub(crate) fn carry(
        &mut self,
        cluster: &Cluster,
        instance: InstanceIdx,
        node: NodeIdx,
        force: bool,
    ) -> Option<Change> {
        let old = self.place(instance);
        let place = Place { primary: node, secondary: None };
        let change = self.admit(cluster, instance, place, force).ok()?;
        let left = self.without_primary(cluster, instance);
        let place = Place { primary: node, ..old };
        let (_, load) = change.loads().next()?;
        let back = Change::new(instance, old, &[(node, *self.load(node))]);
        self.make(cluster, &Change::new(instance, place, &[(node, load), (old.primary, left)]));
        Some(back)
    }

    /// Moves an instance's replica to another secondary node. Returns the change that restores that
    /// node, or `None` if the replica does not fit.
    pub(crate) fn carry_copy(
        &mut self,
        cluster: &Cluster,
        instance: InstanceIdx,
        node: NodeIdx,
    ) -> Option<Change> {
        let old = self.place(instance);
        let demand = cluster.demand(instance);
        let secondary = old.secondary.filter(|_| node != old.primary)?;
        let mut load = *self.load(node);
        let kept = self.residents[node.at()].peers.of(old.primary) + demand.kept_memory_mib;
        load.add_secondary(cluster.capacity(node), demand, kept, (false, true)).ok()?;
        let left = self.without_secondary(cluster, instance, secondary);
        let place = Place { secondary: Some(node), ..old };
        let back = Change::new(instance, old, &[(node, *self.load(node))]);
        self.make(cluster, &Change::new(instance, place, &[(node, load), (secondary, left)]));
        Some(back)
    }

    /// Swaps an instance's primary and secondary nodes. Returns the change that restores the new
    /// primary node, or `None` if the instance does not fit.
    pub(crate) fn swap(&mut self, cluster: &Cluster, instance: InstanceIdx) -> Option<Change> {
        let old = self.place(instance);
        let demand = cluster.demand(instance);
        let secondary = old.secondary?;
        let place = Place { primary: secondary, secondary: Some(old.primary) };
        let mut runs = self.without_secondary(cluster, instance, secondary);
        let against = (0, cluster.misplacement(demand, place));
        runs.add_primary(cluster.capacity(secondary), demand, against, true).ok()?;
        let mut copy = self.without_primary(cluster, instance);
        let kept = self.residents[old.primary.at()].peers.of(secondary) + demand.kept_memory_mib;
        let capacity = cluster.capacity(old.primary);
        copy.add_secondary(capacity, demand, kept, (false, true)).ok()?;
        let loads = [(secondary, runs), (old.primary, copy)];
        let back = Change::new(instance, old, &[(secondary, *self.load(secondary))]);
        self.make(cluster, &Change::new(instance, place, &loads));
        Some(back)
    }
}
