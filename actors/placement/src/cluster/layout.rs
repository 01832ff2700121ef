//! The placement of all instances and the resulting node loads.

use super::peers::PeerMemory;
use super::{Capacity, Change, Cluster, Demand, Load, N1Rules, Resources};
use crate::index::{InstanceIdx, NodeIdx};

/// The nodes of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    /// The node that runs the guest.
    pub primary: NodeIdx,
    /// The node that holds the DRBD replica, if any.
    pub secondary: Option<NodeIdx>,
}

impl Placement {
    /// The primary node, followed by the secondary node if there is one.
    pub fn nodes(self) -> impl Iterator<Item = NodeIdx> {
        std::iter::once(self.primary).chain(self.secondary)
    }
}

/// The instances on a node, in the order in which they were added.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeInstances {
    /// The primary instances, without forthcoming ones.
    pub(crate) primaries: Vec<InstanceIdx>,
    /// The secondary instances, without forthcoming ones.
    pub(crate) secondaries: Vec<InstanceIdx>,
    pub(crate) peers: PeerMemory,
    /// The number of primary instances with each exclusion tag, sorted by tag.
    tags: Vec<(u32, u32)>,
}

impl NodeInstances {
    fn n_with_tag(&self, tag: u32) -> u32 {
        match self.tags.binary_search_by_key(&tag, |(tag, _)| *tag) {
            Ok(index) => self.tags[index].1,
            Err(_) => 0,
        }
    }

    /// Counts the instance's exclusion tags that another instance on this node has. `n_own` is 1 if
    /// the instance itself is on this node, and otherwise 0.
    pub(crate) fn n_conflicts(&self, demand: &Demand, n_own: u32) -> i64 {
        demand.exclusion_tags.iter().filter(|&&tag| self.n_with_tag(tag) > n_own).count() as i64
    }

    pub(super) fn tags(&self) -> impl Iterator<Item = (u32, u32)> + '_ {
        self.tags.iter().copied()
    }

    pub(super) fn add_tags(&mut self, demand: &Demand) {
        for &tag in &demand.exclusion_tags {
            match self.tags.binary_search_by_key(&tag, |(tag, _)| *tag) {
                Ok(index) => self.tags[index].1 += 1,
                Err(index) => self.tags.insert(index, (tag, 1)),
            }
        }
    }

    fn remove_tags(&mut self, demand: &Demand) {
        for &tag in &demand.exclusion_tags {
            if let Ok(index) = self.tags.binary_search_by_key(&tag, |(tag, _)| *tag) {
                self.tags[index].1 -= 1;
                if self.tags[index].1 == 0 {
                    self.tags.remove(index);
                }
            }
        }
    }
}

/// The placement of every instance and the load of every node.
#[derive(Clone, Debug)]
pub struct Layout {
    pub(crate) loads: Vec<Load>,
    pub(crate) node_instances: Vec<NodeInstances>,
    pub(crate) placements: Vec<Placement>,
}

impl Layout {
    /// Builds the layout that the cluster's description reports.
    #[must_use]
    pub fn from_description(cluster: &Cluster, rules: N1Rules) -> Self {
        let description = &cluster.description;
        let loads = description.nodes.iter().map(|node| {
            let resources = Resources {
                free_disk_mib: node.free_disk_mib,
                n_free_spindles: node.n_free_spindles,
                spindle_use: 0,
                n_vcpus: node.n_own_cpus,
            };
            Load {
                real: resources,
                planned: resources,
                planned_free_memory_mib: node.free_memory_mib,
                ..Load::default()
            }
        });
        let mut layout = Self {
            loads: loads.collect(),
            node_instances: vec![NodeInstances::default(); description.nodes.len()],
            placements: Vec::with_capacity(description.instances.len()),
        };
        for (instance, idx) in description.instances.iter().zip(cluster.instances()) {
            let placement = Placement { primary: instance.primary, secondary: instance.secondary };
            layout.placements.push(placement);
            layout.count_existing(cluster, idx);
        }
        for node in cluster.nodes() {
            let load = &mut layout.loads[node.index()];
            let capacity = cluster.capacity(node);
            if let Some(measured) = &cluster.cpu_loads {
                load.utilisation[0] = measured[node.index()];
            }
            load.reserved_memory_mib = layout.node_instances[node.index()].peers.highest();
            load.fails_n1 = match rules {
                N1Rules::V30 => description.node(node).free_memory_mib < load.reserved_memory_mib,
                N1Rules::V31 => load.unallocated_memory_mib(capacity) <= load.reserved_memory_mib,
            };
        }
        layout
    }

    /// Counts an existing instance. The reported free resources already account for it.
    fn count_existing(&mut self, cluster: &Cluster, instance: InstanceIdx) {
        let demand = cluster.demand(instance);
        let placement = self.placements[instance.index()];
        let node = placement.primary;
        let n_conflicts = self.node_instances[node.index()].n_conflicts(demand, 0);
        let misplacement = cluster.misplacement(demand, placement);
        let load = &mut self.loads[node.index()];
        load.count_existing_primary(cluster.capacity(node), demand, n_conflicts, misplacement);
        if let Some(node) = placement.secondary {
            self.loads[node.index()].count_existing_secondary(cluster.capacity(node), demand);
        }
        self.register(instance, demand, placement);
    }

    /// The nodes of an instance.
    #[must_use]
    pub fn placement(&self, instance: InstanceIdx) -> Placement {
        self.placements[instance.index()]
    }

    /// The resources that instances use on a node.
    #[must_use]
    pub fn load(&self, node: NodeIdx) -> &Load {
        &self.loads[node.index()]
    }

    /// The primary instances of a node, most recently added first, without forthcoming ones.
    pub fn primaries(&self, node: NodeIdx) -> impl DoubleEndedIterator<Item = InstanceIdx> + '_ {
        self.node_instances[node.index()].primaries.iter().rev().copied()
    }

    /// The secondary instances of a node, most recently added first, without forthcoming ones.
    pub fn secondaries(&self, node: NodeIdx) -> impl DoubleEndedIterator<Item = InstanceIdx> + '_ {
        self.node_instances[node.index()].secondaries.iter().rev().copied()
    }

    /// The memory in MiB that a node reserves for each peer, largest first.
    pub fn peers(&self, node: NodeIdx) -> impl Iterator<Item = (NodeIdx, i64)> + '_ {
        self.node_instances[node.index()].peers.iter()
    }

    /// The memory that `node` reserves for the instances whose primary node is `peer`.
    pub(crate) fn peer_memory_mib(&self, node: NodeIdx, peer: NodeIdx) -> i64 {
        self.node_instances[node.index()].peers.get(peer)
    }

    /// The sum of the memory that a node reserves for each of its peers.
    #[must_use]
    pub fn total_peer_memory_mib(&self, node: NodeIdx) -> i64 {
        self.node_instances[node.index()].peers.total()
    }

    /// Applies a change that was computed for this layout.
    pub fn apply(&mut self, cluster: &Cluster, change: &Change) {
        let demand = cluster.demand(change.instance);
        for (node, load) in change.loads() {
            self.loads[node.index()] = load;
        }
        match self.placements.get(change.instance.index()) {
            Some(&placement) => {
                self.unregister(change.instance, demand, placement);
                self.placements[change.instance.index()] = change.placement;
            }
            None => self.placements.push(change.placement),
        }
        self.register(change.instance, demand, change.placement);
    }

    fn register(&mut self, instance: InstanceIdx, demand: &Demand, placement: Placement) {
        let primary = &mut self.node_instances[placement.primary.index()];
        primary.add_tags(demand);
        if demand.is_forthcoming {
            return;
        }
        primary.primaries.push(instance);
        if let Some(node) = placement.secondary {
            let secondary = &mut self.node_instances[node.index()];
            secondary.secondaries.push(instance);
            let memory = secondary.peers.get(placement.primary) + demand.failover_memory_mib;
            secondary.peers.set(placement.primary, memory);
        }
    }

    pub(super) fn unregister(
        &mut self,
        instance: InstanceIdx,
        demand: &Demand,
        placement: Placement,
    ) {
        let primary = &mut self.node_instances[placement.primary.index()];
        primary.remove_tags(demand);
        if demand.is_forthcoming {
            return;
        }
        primary.primaries.retain(|other| *other != instance);
        if let Some(node) = placement.secondary {
            let secondary = &mut self.node_instances[node.index()];
            secondary.secondaries.retain(|other| *other != instance);
            match secondary.peers.get(placement.primary) - demand.failover_memory_mib {
                memory if memory > 0 => secondary.peers.set(placement.primary, memory),
                _ => secondary.peers.remove(placement.primary),
            }
        }
    }
}

impl Load {
    fn count_existing_primary(
        &mut self,
        capacity: &Capacity,
        demand: &Demand,
        n_conflicts: i64,
        misplacement: i64,
    ) {
        if !demand.uses_memory {
            self.planned_free_memory_mib -= demand.memory_mib;
        }
        self.planned.n_vcpus += demand.n_vcpus;
        self.n_conflicts += n_conflicts;
        self.count_existing_disks(capacity, demand);
        if demand.is_forthcoming {
            return;
        }
        if demand.uses_memory {
            self.instance_memory_mib += demand.memory_mib;
        }
        self.real.n_vcpus += demand.n_vcpus;
        for (sum, value) in self.utilisation.iter_mut().zip(demand.utilisation) {
            *sum += value;
        }
        self.n_primaries += 1;
        self.misplacement += misplacement;
    }

    fn count_existing_secondary(&mut self, capacity: &Capacity, demand: &Demand) {
        self.count_existing_disks(capacity, demand);
        if !demand.is_forthcoming {
            self.utilisation[2] += demand.utilisation[2];
            self.n_secondaries += 1;
        }
    }

    fn count_existing_disks(&mut self, capacity: &Capacity, demand: &Demand) {
        if demand.is_forthcoming {
            self.planned.take_disks(capacity, demand);
        } else if !capacity.exclusive_storage && demand.is_local {
            self.real.spindle_use += demand.spindle_use;
            self.planned.spindle_use += demand.spindle_use;
        }
    }
}
