//! Instance moves and their feasibility checks.
//!
//! A move is a sequence of Ganeti operations: failover to the secondary node, replacement of the
//! secondary node, or migration to any node. The intermediate states are checked too.

use super::{Cluster, Demand, Layout, Load, Placement};
use crate::failure::FailMode;
use crate::index::{InstanceIdx, NodeIdx};

/// A move of one instance. The notation is that of hbal(1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Move {
    /// `f`: the primary and the secondary swap roles.
    Failover,
    /// `fa:n`: a new primary, for an instance on shared storage.
    FailoverToAny(NodeIdx),
    /// `f r:n f`: a new primary; the secondary stays.
    ReplacePrimary(NodeIdx),
    /// `r:n`: a new secondary.
    ReplaceSecondary(NodeIdx),
    /// `r:n f`: a new primary; the old primary becomes the secondary.
    ReplaceAndFailover(NodeIdx),
    /// `f r:n`: the secondary becomes the primary, and a new secondary is added.
    FailoverAndReplace(NodeIdx),
    /// `r:a f r:b`: a new primary and a new secondary. Ganeti's `hbal` does not have this move.
    ReplaceBoth(NodeIdx, NodeIdx),
}

/// The result of a feasible move or allocation, ready to be applied to a [`Layout`].
#[derive(Clone, Copy, Debug)]
pub struct Change {
    /// The instance that is moved or added.
    pub instance: InstanceIdx,
    /// The instance's nodes after the change.
    pub placement: Placement,
    loads: [(NodeIdx, Load); 4],
    n_loads: usize,
}

impl Change {
    pub(crate) fn new(
        instance: InstanceIdx,
        placement: Placement,
        loads: &[(NodeIdx, Load)],
    ) -> Self {
        let mut padded = [(NodeIdx(0), Load::default()); 4];
        padded[..loads.len()].copy_from_slice(loads);
        Self { instance, placement, loads: padded, n_loads: loads.len() }
    }

    /// The affected nodes and their loads after the change.
    pub fn loads(&self) -> impl Iterator<Item = (NodeIdx, Load)> + '_ {
        self.loads[..self.n_loads].iter().copied()
    }
}

/// Evaluates the moves of one instance.
struct Mover<'a> {
    cluster: &'a Cluster,
    layout: &'a Layout,
    instance: InstanceIdx,
    demand: &'a Demand,
    old: Placement,
    force: bool,
}

impl Layout {
    /// The load of an instance's primary node without that instance.
    pub(super) fn primary_load_without(&self, cluster: &Cluster, instance: InstanceIdx) -> Load {
        let demand = cluster.demand(instance);
        let placement = self.placement(instance);
        let node = placement.primary;
        let mut load = *self.load(node);
        let n_conflicts = self.node_instances[node.index()].n_conflicts(demand, 1);
        let misplacement = cluster.misplacement(demand, placement);
        load.remove_primary(cluster.capacity(node), demand, n_conflicts, misplacement);
        load
    }

    /// The load of an instance's secondary node without that instance.
    pub(crate) fn secondary_load_without(
        &self,
        cluster: &Cluster,
        instance: InstanceIdx,
        node: NodeIdx,
    ) -> Load {
        let demand = cluster.demand(instance);
        let primary = self.placement(instance).primary;
        let peers = &self.node_instances[node.index()].peers;
        let peer_memory = peers.get(primary) - demand.failover_memory_mib;
        let mut load = *self.load(node);
        load.remove_secondary(
            cluster.capacity(node),
            demand,
            peers.highest_with(primary, peer_memory),
        );
        load
    }

    /// Computes the change that a move would cause. Soft limits are ignored with `force`, and when
    /// the instance leaves an offline node.
    ///
    /// # Errors
    /// The [`FailMode`] of the first check that fails, or [`FailMode::Internal`] if the move needs
    /// a secondary node and the instance has none.
    pub fn try_move(
        &self,
        cluster: &Cluster,
        instance: InstanceIdx,
        action: Move,
        force: bool,
    ) -> Result<Change, FailMode> {
        let demand = cluster.demand(instance);
        let old = self.placement(instance);
        let mover = Mover { cluster, layout: self, instance, demand, old, force };
        if let Move::FailoverToAny(node) = action {
            return mover.failover_to_any(node);
        }
        let Some(secondary) = old.secondary else { return Err(FailMode::Internal) };
        match action {
            Move::FailoverToAny(_) | Move::Failover => mover.failover(secondary),
            Move::ReplacePrimary(node) => mover.replace_primary(secondary, node),
            Move::ReplaceSecondary(node) => mover.replace_secondary(secondary, node),
            Move::ReplaceAndFailover(node) => mover.replace_and_failover(secondary, node),
            Move::FailoverAndReplace(node) => mover.failover_and_replace(secondary, node),
            Move::ReplaceBoth(node, new_secondary) => {
                mover.replace_both(secondary, node, new_secondary)
            }
        }
    }
}

impl Mover<'_> {
    fn is_offline(&self, node: NodeIdx) -> bool {
        self.cluster.capacity(node).is_offline
    }

    fn check_migration(&self, from: NodeIdx, to: NodeIdx) -> Result<(), FailMode> {
        if self.cluster.can_migrate(from, to) { Ok(()) } else { Err(FailMode::Mig) }
    }

    fn misplacement(&self, primary: NodeIdx, secondary: Option<NodeIdx>) -> i64 {
        self.cluster.misplacement(self.demand, Placement { primary, secondary })
    }

    /// The load of the old primary node without the instance.
    fn primary_without_instance(&self) -> Load {
        self.layout.primary_load_without(self.cluster, self.instance)
    }

    /// The load of the old secondary node without the instance.
    fn secondary_without_instance(&self, node: NodeIdx) -> Load {
        self.layout.secondary_load_without(self.cluster, self.instance, node)
    }

    /// Adds the instance as a primary to `load`, which is the load of `node`.
    fn add_as_primary(
        &self,
        node: NodeIdx,
        mut load: Load,
        secondary: Option<NodeIdx>,
        force: bool,
    ) -> Result<Load, FailMode> {
        if node != self.old.primary {
            self.layout.check_devices(self.cluster, self.instance, node)?;
            if !force {
                self.layout.check_together(self.cluster, self.instance, node)?;
            }
        }
        // On its old node, the instance must not conflict with its own tags.
        let n_own = u32::from(node == self.old.primary);
        let n_conflicts = self.layout.node_instances[node.index()].n_conflicts(self.demand, n_own);
        let misplacement = self.misplacement(node, secondary);
        load.add_primary(
            self.cluster.capacity(node),
            self.demand,
            n_conflicts,
            misplacement,
            force,
        )?;
        Ok(load)
    }

    /// Adds the instance as a secondary to `load`, which is the load of `node`.
    fn add_as_secondary(
        &self,
        node: NodeIdx,
        mut load: Load,
        primary: NodeIdx,
        has_disks: bool,
        force: bool,
    ) -> Result<Load, FailMode> {
        let peer_memory = self.layout.node_instances[node.index()].peers.get(primary);
        let peer_memory = peer_memory + self.demand.failover_memory_mib;
        load.add_secondary(
            self.cluster.capacity(node),
            self.demand,
            peer_memory,
            has_disks,
            force,
        )?;
        Ok(load)
    }

    fn build_change(
        &self,
        primary: NodeIdx,
        secondary: NodeIdx,
        loads: &[(NodeIdx, Load)],
    ) -> Change {
        Change::new(self.instance, Placement { primary, secondary: Some(secondary) }, loads)
    }

    fn failover(&self, secondary: NodeIdx) -> Result<Change, FailMode> {
        let old = self.old.primary;
        let vacated = self.secondary_without_instance(secondary);
        let is_offline = self.is_offline(old);
        let force = is_offline || self.force;
        self.check_migration(old, secondary)?;
        let primary_load = self.add_as_primary(secondary, vacated, Some(old), force)?;
        let vacated = self.primary_without_instance();
        let secondary_load = self.add_as_secondary(old, vacated, secondary, is_offline, force)?;
        Ok(self.build_change(secondary, old, &[(secondary, primary_load), (old, secondary_load)]))
    }

    fn failover_to_any(&self, node: NodeIdx) -> Result<Change, FailMode> {
        let old = self.old.primary;
        let force = self.is_offline(old) || self.force;
        self.check_migration(old, node)?;
        let primary_load =
            self.add_as_primary(node, *self.layout.load(node), self.old.secondary, force)?;
        let placement = Placement { primary: node, ..self.old };
        Ok(Change::new(
            self.instance,
            placement,
            &[(node, primary_load), (old, self.primary_without_instance())],
        ))
    }

    fn replace_primary(&self, secondary: NodeIdx, node: NodeIdx) -> Result<Change, FailMode> {
        let old = self.old.primary;
        let force = self.is_offline(old) || self.force;
        self.check_migration(old, secondary)?;
        self.check_migration(secondary, node)?;
        // The guest runs on the secondary node while its disks are copied to the new node.
        let vacated = self.secondary_without_instance(secondary);
        let mut interim_load = self.add_as_primary(secondary, vacated, Some(node), force)?;
        let n_conflicts = self.layout.node_instances[secondary.index()].n_conflicts(self.demand, 0);
        let misplacement = self.misplacement(secondary, Some(node));
        let capacity = self.cluster.capacity(secondary);
        interim_load.remove_primary(capacity, self.demand, n_conflicts, misplacement);
        let target_load = *self.layout.load(node);
        let primary_load = self.add_as_primary(node, target_load, Some(secondary), force)?;
        let secondary_load = self.add_as_secondary(secondary, interim_load, node, false, force)?;
        let vacated = (old, self.primary_without_instance());
        Ok(self.build_change(
            node,
            secondary,
            &[(node, primary_load), (secondary, secondary_load), vacated],
        ))
    }

    fn replace_secondary(&self, secondary: NodeIdx, node: NodeIdx) -> Result<Change, FailMode> {
        let old = self.old.primary;
        let force = self.is_offline(secondary) || self.force;
        let target_load = *self.layout.load(node);
        let secondary_load = self.add_as_secondary(node, target_load, old, false, force)?;
        let primary_load =
            self.add_as_primary(old, self.primary_without_instance(), Some(node), true)?;
        let vacated = (secondary, self.secondary_without_instance(secondary));
        Ok(self.build_change(old, node, &[(old, primary_load), (node, secondary_load), vacated]))
    }

    fn replace_and_failover(&self, secondary: NodeIdx, node: NodeIdx) -> Result<Change, FailMode> {
        let old = self.old.primary;
        self.check_migration(old, node)?;
        let target_load = *self.layout.load(node);
        let primary_load = self.add_as_primary(node, target_load, Some(old), self.force)?;
        let force = self.is_offline(secondary) || self.force;
        let secondary_load =
            self.add_as_secondary(old, self.primary_without_instance(), node, false, force)?;
        let vacated = (secondary, self.secondary_without_instance(secondary));
        Ok(self.build_change(node, old, &[(node, primary_load), (old, secondary_load), vacated]))
    }

    fn failover_and_replace(&self, secondary: NodeIdx, node: NodeIdx) -> Result<Change, FailMode> {
        let old = self.old.primary;
        let force = self.is_offline(old) || self.force;
        self.check_migration(old, secondary)?;
        let vacated = self.secondary_without_instance(secondary);
        let primary_load = self.add_as_primary(secondary, vacated, Some(node), force)?;
        let target_load = *self.layout.load(node);
        let secondary_load = self.add_as_secondary(node, target_load, secondary, false, force)?;
        let vacated = (old, self.primary_without_instance());
        Ok(self.build_change(
            secondary,
            node,
            &[(secondary, primary_load), (node, secondary_load), vacated],
        ))
    }

    fn replace_both(
        &self,
        secondary: NodeIdx,
        node: NodeIdx,
        new_secondary: NodeIdx,
    ) -> Result<Change, FailMode> {
        let old = self.old.primary;
        let force = self.is_offline(old) || self.is_offline(secondary) || self.force;
        self.check_migration(old, node)?;
        // The new primary first serves as the secondary. After the failover, the old primary
        // serves as the secondary until the new secondary has a replica.
        let target_load = *self.layout.load(node);
        self.add_as_secondary(node, target_load, old, false, force)?;
        let primary_load = self.add_as_primary(node, target_load, Some(new_secondary), force)?;
        self.add_as_secondary(
            old,
            self.primary_without_instance(),
            node,
            self.is_offline(old),
            force,
        )?;
        let target_load = *self.layout.load(new_secondary);
        let secondary_load =
            self.add_as_secondary(new_secondary, target_load, node, false, force)?;
        let vacated = [
            (old, self.primary_without_instance()),
            (secondary, self.secondary_without_instance(secondary)),
        ];
        Ok(self.build_change(
            node,
            new_secondary,
            &[(node, primary_load), (new_secondary, secondary_load), vacated[0], vacated[1]],
        ))
    }
}
