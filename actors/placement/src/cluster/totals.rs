//! Resource totals over a set of nodes.

use super::{Cluster, Layout, floor_to_i64, to_f64};
use crate::index::NodeIdx;
use crate::score::Balance;

/// Sums over a set of nodes, including offline ones.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Totals {
    /// Total physical memory.
    pub memory_mib: f64,
    /// Total disk space.
    pub disk_mib: f64,
    /// The number of logical CPUs.
    pub n_cpus: f64,
    /// The number of spindles, free or used.
    pub n_spindles: f64,
    /// The number of vCPUs that the instance policies allow.
    pub n_vcpus_policy: i64,
    /// Memory that is not allocated to any instance.
    pub free_memory_mib: i64,
    /// Free memory without the N+1 reserves.
    pub available_memory_mib: i64,
    /// The largest available memory on a single node.
    pub available_memory_max_mib: i64,
    /// Memory of running instances.
    pub instance_memory_mib: i64,
    /// Memory of the nodes' own systems, plus memory that is unaccounted for.
    pub other_memory_mib: i64,
    /// Free disk space.
    pub free_disk_mib: i64,
    /// Free disk space without the disk reserves.
    pub available_disk_mib: i64,
    /// The largest available disk space on a single node.
    pub available_disk_max_mib: i64,
    /// Disk space in use.
    pub used_disk_mib: i64,
    /// Free spindles.
    pub n_free_spindles: i64,
    /// Spindles in use.
    pub n_used_spindles: i64,
    /// The number of vCPUs in use.
    pub n_vcpus: i64,
    /// The vCPUs in use, converted to physical CPUs by each node's vCPU ratio.
    pub n_cpus_used: f64,
    /// The number of primary instances.
    pub n_instances: i64,
    /// The cluster score of these nodes.
    pub score: f64,
}

impl Totals {
    /// Computes the totals for `nodes`.
    #[must_use]
    pub fn new(cluster: &Cluster, layout: &Layout, nodes: &[NodeIdx]) -> Self {
        let mut totals =
            Self { score: Balance::new(cluster, layout, nodes).score(), ..Self::default() };
        for &node in nodes {
            let capacity = cluster.capacity(node);
            let load = layout.load(node);
            let memory = load.available_memory_mib(capacity);
            let disk = (load.real.free_disk_mib - capacity.disk_reserve_mib).max(0);
            let own = cluster.description.node(node).own_memory_mib;
            totals.memory_mib += capacity.total_memory_mib;
            totals.disk_mib += capacity.total_disk_mib;
            totals.n_cpus += capacity.n_cpus;
            totals.n_spindles += to_f64(capacity.n_spindles);
            totals.n_vcpus_policy += capacity.n_vcpus_policy;
            totals.free_memory_mib += load.unallocated_memory_mib(capacity);
            totals.available_memory_mib += memory;
            totals.available_memory_max_mib = totals.available_memory_max_mib.max(memory);
            totals.instance_memory_mib += load.instance_memory_mib;
            totals.other_memory_mib += capacity.missing_memory_mib + own;
            totals.free_disk_mib += load.real.free_disk_mib;
            totals.available_disk_mib += disk;
            totals.available_disk_max_mib = totals.available_disk_max_mib.max(disk);
            totals.used_disk_mib += floor_to_i64(capacity.total_disk_mib) - load.real.free_disk_mib;
            totals.n_free_spindles += load.real.n_free_spindles;
            totals.n_used_spindles += capacity.n_spindles - load.real.n_free_spindles;
            totals.n_vcpus += load.real.n_vcpus;
            totals.n_cpus_used += to_f64(load.real.n_vcpus) / capacity.vcpu_ratio;
            totals.n_instances += load.n_primaries;
        }
        totals
    }

    /// The fraction of memory that instances use.
    #[must_use]
    pub fn memory_use(&self) -> f64 {
        to_f64(self.instance_memory_mib) / self.memory_mib
    }

    /// The fraction of disk space in use.
    #[must_use]
    pub fn disk_use(&self) -> f64 {
        to_f64(self.used_disk_mib) / self.disk_mib
    }

    /// The fraction of the allowed vCPUs in use.
    #[must_use]
    pub fn vcpu_use(&self) -> f64 {
        to_f64(self.n_vcpus) / to_f64(self.n_vcpus_policy)
    }

    /// The fraction of spindles in use.
    #[must_use]
    pub fn spindle_use(&self) -> f64 {
        to_f64(self.n_used_spindles) / self.n_spindles
    }
}

/// An amount of each resource, for the capacity report of `hspace`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ResourceAmounts {
    /// The number of vCPUs.
    pub n_vcpus: i64,
    /// The vCPUs converted to physical CPUs.
    pub n_cpus: f64,
    /// The amount of memory.
    pub memory_mib: i64,
    /// The amount of disk space.
    pub disk_mib: i64,
    /// The number of spindles.
    pub n_spindles: i64,
}

impl ResourceAmounts {
    /// Returns the resources in use at `start`, those allocated between `start` and `end`, and the
    /// unusable remainder.
    #[must_use]
    pub fn split_usage(start: &Totals, end: &Totals) -> [Self; 3] {
        let used = |totals: &Totals| Self {
            n_vcpus: totals.n_vcpus,
            n_cpus: totals.n_cpus_used,
            memory_mib: totals.instance_memory_mib,
            disk_mib: totals.used_disk_mib,
            n_spindles: totals.n_used_spindles,
        };
        let before = used(start);
        let after = used(end);
        let total = Self {
            n_vcpus: end.n_vcpus_policy,
            n_cpus: end.n_cpus,
            memory_mib: floor_to_i64(end.memory_mib),
            disk_mib: floor_to_i64(end.disk_mib),
            n_spindles: floor_to_i64(end.n_spindles),
        };
        let allocated = after.minus(&before);
        let unusable = total.minus(&after);
        [before, allocated, unusable]
    }

    fn minus(&self, other: &Self) -> Self {
        Self {
            n_vcpus: self.n_vcpus - other.n_vcpus,
            n_cpus: self.n_cpus - other.n_cpus,
            memory_mib: self.memory_mib - other.memory_mib,
            disk_mib: self.disk_mib - other.disk_mib,
            n_spindles: self.n_spindles - other.n_spindles,
        }
    }
}
