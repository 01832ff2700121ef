//! What all nodes have together.

use super::{Cluster, Layout, fraction, whole};
use crate::index::NodeIdx;
use crate::score::Balance;

/// Sums over nodes, offline ones included.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Totals {
    /// Memory.
    pub memory_mib: f64,
    /// Disk space.
    pub disk_mib: f64,
    /// Processors.
    pub n_cpus: f64,
    /// Spindles.
    pub n_spindles: f64,
    /// Virtual processors that policies allow.
    pub n_vcpus_policy: i64,
    /// Memory that no instance has.
    pub free_memory_mib: i64,
    /// What of it is not kept for other nodes.
    pub available_memory_mib: i64,
    /// The most of that on one node.
    pub available_memory_max_mib: i64,
    /// Memory of instances.
    pub instance_memory_mib: i64,
    /// Memory of the nodes' own systems, and what nothing explains.
    pub other_memory_mib: i64,
    /// Free disk space.
    pub free_disk_mib: i64,
    /// What of it may be used.
    pub available_disk_mib: i64,
    /// The most of that on one node.
    pub available_disk_max_mib: i64,
    /// Disk space in use.
    pub used_disk_mib: i64,
    /// Free spindles.
    pub n_free_spindles: i64,
    /// Spindles in use.
    pub n_used_spindles: i64,
    /// Virtual processors in use.
    pub n_vcpus: i64,
    /// The same as processors, by the ratios of policies.
    pub n_cpus_used: f64,
    /// Instances.
    pub n_instances: i64,
    /// The score.
    pub score: f64,
}

impl Totals {
    /// Sums up nodes.
    #[must_use]
    pub fn of(cluster: &Cluster, layout: &Layout, nodes: &[NodeIdx]) -> Self {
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
            totals.n_spindles += fraction(capacity.n_spindles);
            totals.n_vcpus_policy += capacity.n_vcpus_policy;
            totals.free_memory_mib += load.unallocated_memory_mib(capacity);
            totals.available_memory_mib += memory;
            totals.available_memory_max_mib = totals.available_memory_max_mib.max(memory);
            totals.instance_memory_mib += load.instance_memory_mib;
            totals.other_memory_mib += capacity.missing_memory_mib + own;
            totals.free_disk_mib += load.real.free_disk_mib;
            totals.available_disk_mib += disk;
            totals.available_disk_max_mib = totals.available_disk_max_mib.max(disk);
            totals.used_disk_mib += whole(capacity.total_disk_mib) - load.real.free_disk_mib;
            totals.n_free_spindles += load.real.n_free_spindles;
            totals.n_used_spindles += capacity.n_spindles - load.real.n_free_spindles;
            totals.n_vcpus += load.real.n_vcpus;
            totals.n_cpus_used += fraction(load.real.n_vcpus) / capacity.vcpu_ratio;
            totals.n_instances += load.n_primaries;
        }
        totals
    }

    /// The part of the memory that instances have.
    #[must_use]
    pub fn memory_use(&self) -> f64 {
        fraction(self.instance_memory_mib) / self.memory_mib
    }

    /// The part of the disk space in use.
    #[must_use]
    pub fn disk_use(&self) -> f64 {
        fraction(self.used_disk_mib) / self.disk_mib
    }

    /// The part of the allowed virtual processors in use.
    #[must_use]
    pub fn vcpu_use(&self) -> f64 {
        fraction(self.n_vcpus) / fraction(self.n_vcpus_policy)
    }

    /// The part of the spindles in use.
    #[must_use]
    pub fn spindle_use(&self) -> f64 {
        fraction(self.n_used_spindles) / self.n_spindles
    }
}

/// Amounts of what nodes have.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Used {
    /// Virtual processors.
    pub n_vcpus: i64,
    /// The same as processors.
    pub n_cpus: f64,
    /// Memory.
    pub memory_mib: i64,
    /// Disk space.
    pub disk_mib: i64,
    /// Spindles.
    pub n_spindles: i64,
}

impl Used {
    /// What was in use at the start, what more is at the end, and what is left that nobody can use.
    #[must_use]
    pub fn between(start: &Totals, end: &Totals) -> [Self; 3] {
        let used = |totals: &Totals| Self {
            n_vcpus: totals.n_vcpus,
            n_cpus: totals.n_cpus_used,
            memory_mib: totals.instance_memory_mib,
            disk_mib: totals.used_disk_mib,
            n_spindles: totals.n_used_spindles,
        };
        let before = used(start);
        let after = used(end);
        let all = Self {
            n_vcpus: end.n_vcpus_policy,
            n_cpus: end.n_cpus,
            memory_mib: whole(end.memory_mib),
            disk_mib: whole(end.disk_mib),
            n_spindles: whole(end.n_spindles),
        };
        let more = after.minus(&before);
        let rest = all.minus(&after);
        [before, more, rest]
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
