//! The descriptions of node groups and nodes.

use std::collections::BTreeMap;

use super::{AllocPolicy, Policy};
use crate::index::GroupIdx;

/// A node group as it was reported.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Group {
    /// The name, by which policies and requests may refer to the group.
    pub name: String,
    /// The UUID, by which nodes refer to the group.
    pub uuid: String,
    /// Whether the group takes new instances.
    pub alloc_policy: AllocPolicy,
    /// The group's tags. They do not affect placement.
    pub tags: Vec<String>,
    /// The UUIDs of the networks that the group is connected to.
    pub networks: Vec<String>,
    /// The group's instance policy.
    pub policy: Policy,
}

/// A node as it was reported.
///
/// The totals are floating-point numbers, as in Ganeti. Free amounts may be negative, because the
/// tools also save the state that results from their own moves.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// The fully qualified name.
    pub name: String,
    /// The node group that the node belongs to.
    pub group: GroupIdx,
    /// Total physical memory.
    pub total_memory_mib: f64,
    /// The memory that the node's own system uses.
    pub own_memory_mib: i64,
    /// The memory that the node reports as free.
    pub free_memory_mib: i64,
    /// The size of the volume group.
    pub total_disk_mib: f64,
    /// The free space in the volume group.
    pub free_disk_mib: i64,
    /// The number of logical CPUs.
    pub n_cpus: f64,
    /// The number of CPUs that the node's own system uses.
    pub n_own_cpus: i64,
    /// CPU speed relative to a standard node, which has 1.
    pub cpu_speed: f64,
    /// Whether the node cannot take instances: it is offline, drained or has no data.
    pub is_offline: bool,
    /// Whether the node is the master.
    pub is_master: bool,
    /// The total number of spindles with exclusive storage, and otherwise the `spindle_count` node
    /// parameter.
    pub n_spindles: i64,
    /// The number of unused spindles, with exclusive storage.
    pub n_free_spindles: i64,
    /// Whether each disk gets dedicated spindles.
    pub exclusive_storage: bool,
    /// All tags. Some name failure domains or restrict migration ([`crate::tags`]).
    pub tags: Vec<String>,
    /// Whether the hypervisor is KVM, which does not report the memory of the node's own system.
    pub is_kvm: bool,
    /// The number of PCI devices that it has in each pool.
    pub devices: BTreeMap<String, usize>,
}

impl Node {
    /// A node without any data. It is marked offline.
    #[must_use]
    pub fn unknown(name: &str, group: GroupIdx) -> Self {
        Self {
            name: name.to_owned(),
            group,
            total_memory_mib: 0.0,
            own_memory_mib: 0,
            free_memory_mib: 0,
            total_disk_mib: 0.0,
            free_disk_mib: 0,
            n_cpus: 0.0,
            n_own_cpus: 0,
            cpu_speed: 1.0,
            is_offline: true,
            is_master: false,
            n_spindles: 0,
            n_free_spindles: 0,
            exclusive_storage: false,
            tags: Vec::new(),
            is_kvm: false,
            devices: BTreeMap::new(),
        }
    }
}
