//! What is known of a cluster before anything is computed: groups, nodes, instances, tags,
//! policies.
//!
//! Every back-end makes a [`Description`], and a file is one written down. Nothing in it is
//! derived.

mod instance;
mod lookup;
mod node;
mod policy;
mod template;

pub use instance::{Disk, Instance, InstanceStatus};
pub use lookup::{NameError, common_suffix, find_name};
pub use node::{Group, Node};
pub use policy::{AllocPolicy, Bounds, Policy, Spec};
pub use template::{DiskTemplate, Mirroring};

use crate::cluster::{fraction, whole};
use crate::index::{GroupIdx, InstanceIdx, NodeIdx};

/// A cluster as it was reported.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Description {
    /// Groups of nodes.
    pub groups: Vec<Group>,
    /// Nodes; their order decides between equals.
    pub nodes: Vec<Node>,
    /// Instances; their order decides between equals.
    pub instances: Vec<Instance>,
    /// Tags of the cluster; some of them are rules ([`crate::tags`]).
    pub tags: Vec<String>,
    /// The policy of the cluster. Groups have their own.
    pub policy: Policy,
}

impl Description {
    /// The group that has this name or UUID; nothing if several have.
    #[must_use]
    pub fn group_named(&self, name: &str) -> Option<GroupIdx> {
        let is = |group: &Group| group.name == name || group.uuid == name;
        let mut found = (0..self.groups.len()).filter(|&at| is(&self.groups[at]));
        found.next().filter(|_| found.next().is_none()).map(GroupIdx::of)
    }

    /// Lets the amounts of each node add up, where it is known that nothing is missing.
    ///
    /// Memory that is neither free nor used by an instance that runs is the node's own: also what
    /// it has promised to instances that should run and do not. Disks may be files, and then the
    /// file system has other files, too: instances cannot have that room.
    pub fn explain_amounts(&mut self) {
        let mut memory_mib = vec![0; self.nodes.len()];
        let mut disk_mib = vec![0; self.nodes.len()];
        for instance in &self.instances {
            if instance.uses_memory() {
                memory_mib[instance.primary.at()] += instance.memory_mib;
            }
            for node in std::iter::once(instance.primary).chain(instance.secondary) {
                disk_mib[node.at()] += instance.disk_mib;
            }
        }
        let used = memory_mib.into_iter().zip(disk_mib);
        for (node, (memory_mib, disk_mib)) in self.nodes.iter_mut().zip(used) {
            let rest = whole(node.total_memory_mib) - node.free_memory_mib - memory_mib;
            node.own_memory_mib = node.own_memory_mib.max(rest);
            let for_instances = fraction(node.free_disk_mib + disk_mib);
            node.total_disk_mib = node.total_disk_mib.min(for_instances);
        }
    }

    /// A node.
    #[must_use]
    pub fn node(&self, node: NodeIdx) -> &Node {
        &self.nodes[node.at()]
    }

    /// An instance.
    #[must_use]
    pub fn instance(&self, instance: InstanceIdx) -> &Instance {
        &self.instances[instance.at()]
    }
}
