//! Adding instances to a layout and removing them.

use super::{Change, Cluster, Layout, Placement};
use crate::failure::FailMode;
use crate::index::{InstanceIdx, NodeIdx};

impl Layout {
    /// Computes the change that puts a new instance at this placement. `force` ignores the soft
    /// limits of the primary node; those of the secondary node always apply.
    ///
    /// # Errors
    /// The [`FailMode`] of the first check that fails.
    pub fn admit(
        &self,
        cluster: &Cluster,
        instance: InstanceIdx,
        placement: Placement,
        force: bool,
    ) -> Result<Change, FailMode> {
        let demand = cluster.demand(instance);
        let node = placement.primary;
        self.check_devices(cluster, instance, node)?;
        if !force {
            self.check_together(cluster, instance, node)?;
        }
        let n_conflicts = self.node_instances[node.index()].n_conflicts(demand, 0);
        // Most calls fail, so check before copying the load.
        self.load(node).check_primary(cluster.capacity(node), demand, n_conflicts, force)?;
        let mut load = *self.load(node);
        let misplacement = cluster.misplacement(demand, placement);
        load.add_primary_unchecked(cluster.capacity(node), demand, n_conflicts, misplacement);
        let Some(node) = placement.secondary else {
            return Ok(Change::new(instance, placement, &[(placement.primary, load)]));
        };
        if !force {
            self.check_secondary_together(cluster, instance, node)?;
        }
        let mut secondary_load = *self.load(node);
        let peer_memory = self.node_instances[node.index()].peers.get(placement.primary)
            + demand.failover_memory_mib;
        secondary_load.add_secondary(cluster.capacity(node), demand, peer_memory, false, false)?;
        Ok(Change::new(instance, placement, &[(placement.primary, load), (node, secondary_load)]))
    }

    /// Removes an instance that has no secondary from its primary node, and returns that node.
    pub(crate) fn withdraw(&mut self, cluster: &Cluster, instance: InstanceIdx) -> NodeIdx {
        let placement = self.placement(instance);
        self.loads[placement.primary.index()] = self.primary_load_without(cluster, instance);
        self.unregister(instance, cluster.demand(instance), placement);
        placement.primary
    }

    /// Also counts an instance on `node`, as if it had been recreated there.
    pub(crate) fn add_duplicate(
        &mut self,
        cluster: &Cluster,
        instance: InstanceIdx,
        node: NodeIdx,
        change: &Change,
    ) {
        for (node, load) in change.loads() {
            self.loads[node.index()] = load;
        }
        self.node_instances[node.index()].add_tags(cluster.demand(instance));
    }

    /// Rolls back the last change, which must have added a new instance.
    pub(crate) fn undo_admit(&mut self, cluster: &Cluster, change: &Change, before: &Self) {
        for (node, _) in change.loads() {
            self.loads[node.index()] = before.loads[node.index()];
        }
        self.placements.truncate(change.instance.index());
        self.unregister(change.instance, cluster.demand(change.instance), change.placement);
    }
}
