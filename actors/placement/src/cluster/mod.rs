//! The cluster model that the algorithms work on, with indices and interned tags instead of names.
//!
//! A [`Cluster`] does not change during a search, so threads can share it. A [`Layout`] holds what
//! does change: the placement of the instances and the load of the nodes.

mod admission;
mod affinity;
mod capacity;
mod columns;
mod demand;
mod devices;
mod forced_moves;
mod layout;
mod load;
mod moves;
mod peers;
mod prepare;
mod totals;
mod view;

pub use capacity::Capacity;
pub(crate) use capacity::{floor_to_i64, to_f64};
pub(crate) use columns::PeerMemoryColumn;
pub use demand::Demand;
pub use layout::{Layout, Placement};
pub use load::{Load, Resources};
pub use moves::{Change, Move};
pub use prepare::{PrepareError, PrepareOptions, Utilisation};
pub use totals::{ResourceAmounts, Totals};
pub use view::Ratios;

use std::collections::BTreeMap;

use crate::description::{Description, Instance, Mirroring};
use crate::failure::FailMode;
use crate::index::{GroupIdx, InstanceIdx, NodeIdx};
use crate::tags::{TagRules, count_common};

/// The rule that decides whether a node passes N+1 in the initial layout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum N1Rules {
    /// As in Ganeti 3.0: use the free memory that the node reports, although its guests may still
    /// claim some of it. The result stands until a move touches the node.
    V30,
    /// As in Ganeti 3.1: use the memory that is not allocated to any instance.
    #[default]
    V31,
}

/// The capacities of the nodes and the demands of the instances.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The reported cluster, with the preparation options applied.
    pub description: Description,
    capacities: Vec<Capacity>,
    demands: Vec<Demand>,
    /// The measured CPU load of each node, which is also distributed among its instances.
    cpu_loads: Option<Vec<f64>>,
    /// The number of instances that are forthcoming or whose CPU, memory and network loads differ.
    n_needing_all_lanes: usize,
    tags: TagRules,
    /// The instances of each rule that keeps them together.
    together: BTreeMap<String, Vec<InstanceIdx>>,
}

impl Cluster {
    /// The capacity of a node.
    #[must_use]
    pub fn capacity(&self, node: NodeIdx) -> &Capacity {
        &self.capacities[node.index()]
    }

    /// The resources that an instance needs.
    #[must_use]
    pub fn demand(&self, instance: InstanceIdx) -> &Demand {
        &self.demands[instance.index()]
    }

    /// The indices of all nodes, including offline ones.
    pub fn nodes(&self) -> impl DoubleEndedIterator<Item = NodeIdx> + ExactSizeIterator + use<> {
        (0..self.capacities.len()).map(NodeIdx::new)
    }

    /// The indices of all instances, including forthcoming ones.
    pub fn instances(
        &self,
    ) -> impl DoubleEndedIterator<Item = InstanceIdx> + ExactSizeIterator + use<> {
        (0..self.demands.len()).map(InstanceIdx::new)
    }

    /// The nodes of a group.
    #[must_use]
    pub fn nodes_of(&self, group: GroupIdx) -> Vec<NodeIdx> {
        self.nodes().filter(|&node| self.capacity(node).group == group).collect()
    }

    /// Adds an instance. It has no placement until a [`Layout`] admits it.
    pub fn add_instance(&mut self, instance: Instance) -> InstanceIdx {
        let idx = InstanceIdx::new(self.demands.len());
        let demand = Demand::new(&instance, &mut self.tags);
        self.n_needing_all_lanes += usize::from(demand.needs_all_lanes());
        self.demands.push(demand);
        self.description.instances.push(instance);
        self.join_rule(idx);
        idx
    }

    /// Excludes an instance from balancing.
    pub fn pin(&mut self, instance: InstanceIdx) {
        self.demands[instance.index()].is_movable = false;
    }

    /// Marks a node offline or online.
    pub fn set_offline(&mut self, node: NodeIdx, offline: bool) {
        self.capacities[node.index()].is_offline = offline;
        self.description.nodes[node.index()].is_offline = offline;
    }

    /// Removes the most recently added instance.
    pub(crate) fn remove_last_instance(&mut self) {
        let last = self.demands.pop();
        self.n_needing_all_lanes -=
            usize::from(last.is_some_and(|demand| demand.needs_all_lanes()));
        let rule = self.description.instances.pop().and_then(|last| last.constraints.together);
        if let Some(members) = rule.and_then(|rule| self.together.get_mut(&rule)) {
            members.pop();
        }
    }

    /// Whether any node can run the instance, because all nodes can access its disks.
    #[must_use]
    pub fn is_externally_mirrored(&self, instance: InstanceIdx) -> bool {
        self.description.instance(instance).template.mirroring() == Mirroring::External
    }

    /// Checks an instance against the instance policy of a node's group.
    ///
    /// # Errors
    /// The [`FailMode`] of the resource that violates the policy.
    pub fn check_policy(&self, instance: InstanceIdx, node: NodeIdx) -> Result<(), FailMode> {
        let capacity = self.capacity(node);
        let policy = &self.description.groups[capacity.group.index()].policy;
        policy.check(self.description.instance(instance), capacity.exclusive_storage)
    }

    /// Whether the score needs only the first lanes of each half: no instance is forthcoming, and
    /// each has equal CPU, memory and network loads.
    pub(crate) fn needs_only_first_lanes(&self) -> bool {
        self.n_needing_all_lanes == 0
    }

    /// Whether CPU loads were measured per node, so that they are not just the sum over instances.
    pub(crate) fn has_cpu_loads(&self) -> bool {
        self.cpu_loads.is_some()
    }

    /// How many failure domains two nodes share.
    pub(crate) fn n_shared_locations(&self, first: NodeIdx, second: NodeIdx) -> i64 {
        count_common(&self.capacity(first).locations, &self.capacity(second).locations)
    }

    /// The location penalty of a placement: the failure domains that both nodes share, plus the
    /// desired locations that the primary node lacks.
    #[inline]
    pub(crate) fn misplacement(&self, demand: &Demand, placement: Placement) -> i64 {
        let capacity = self.capacity(placement.primary);
        // Most clusters define no failure domains.
        if capacity.locations.is_empty() && demand.desired_locations.is_empty() {
            return 0;
        }
        let unmet = demand.desired_locations.len() as i64
            - count_common(&demand.desired_locations, &capacity.locations);
        let shared = |secondary| self.n_shared_locations(placement.primary, secondary);
        unmet + placement.secondary.map_or(0, shared)
    }

    /// Whether guests can migrate from one node to another.
    pub(crate) fn can_migrate(&self, from: NodeIdx, to: NodeIdx) -> bool {
        let required = &self.capacity(from).migration_tags;
        required.is_empty()
            || count_common(required, &self.capacity(to).accepted_migration_tags)
                == required.len() as i64
    }
}
