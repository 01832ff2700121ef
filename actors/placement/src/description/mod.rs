//! The input data: a cluster's groups, nodes, instances, tags and policies.
//!
//! Every backend produces a [`Description`], and the text format stores one. It contains no derived
//! values.

mod instance;
mod lookup;
mod node;
mod policy;
mod template;

pub use instance::{Constraints, Disk, Instance, InstanceStatus};
pub use lookup::{NameError, common_suffix, find_name};
pub use node::{Group, Node};
pub use policy::{AllocPolicy, Bounds, Policy, Spec};
pub use template::{DiskTemplate, Mirroring};

use crate::cluster::{floor_to_i64, to_f64};
use crate::index::{GroupIdx, InstanceIdx, NodeIdx};

/// A cluster as it was reported.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Description {
    /// The node groups, indexed by [`GroupIdx`].
    pub groups: Vec<Group>,
    /// The nodes, indexed by [`NodeIdx`]. Their order breaks ties.
    pub nodes: Vec<Node>,
    /// The instances, indexed by [`InstanceIdx`]. Their order breaks ties.
    pub instances: Vec<Instance>,
    /// The cluster tags. Some of them define placement rules ([`crate::tags`]).
    pub tags: Vec<String>,
    /// The cluster's instance policy. Each group has its own.
    pub policy: Policy,
}

impl Description {
    /// Finds the group with this name or UUID. Returns `None` unless exactly one matches.
    #[must_use]
    pub fn find_group(&self, name: &str) -> Option<GroupIdx> {
        let is_match = |group: &Group| group.name == name || group.uuid == name;
        let mut matches = (0..self.groups.len()).filter(|&index| is_match(&self.groups[index]));
        matches.next().filter(|_| matches.next().is_none()).map(GroupIdx::new)
    }

    /// Adjusts each node so that its memory and disk space add up. Use this if the description is
    /// known to list every instance.
    ///
    /// Memory that is neither free nor used by a running instance counts as the node's own. That
    /// includes memory reserved for instances that should be running but are not. Disk space that
    /// other files use on the same file system is removed from the total.
    pub fn reconcile_totals(&mut self) {
        let mut memory_mib = vec![0; self.nodes.len()];
        let mut disk_mib = vec![0; self.nodes.len()];
        for instance in &self.instances {
            if instance.uses_memory() {
                memory_mib[instance.primary.index()] += instance.memory_mib;
            }
            for node in std::iter::once(instance.primary).chain(instance.secondary) {
                disk_mib[node.index()] += instance.disk_mib;
            }
        }
        let used = memory_mib.into_iter().zip(disk_mib);
        for (node, (memory_mib, disk_mib)) in self.nodes.iter_mut().zip(used) {
            let rest = floor_to_i64(node.total_memory_mib) - node.free_memory_mib - memory_mib;
            node.own_memory_mib = node.own_memory_mib.max(rest);
            let for_instances = to_f64(node.free_disk_mib + disk_mib);
            node.total_disk_mib = node.total_disk_mib.min(for_instances);
        }
    }

    /// The node with this index.
    #[must_use]
    pub fn node(&self, node: NodeIdx) -> &Node {
        &self.nodes[node.index()]
    }

    /// The instance with this index.
    #[must_use]
    pub fn instance(&self, instance: InstanceIdx) -> &Instance {
        &self.instances[instance.index()]
    }
}
