//! Construction of a [`Cluster`] from a [`Description`].

use std::collections::BTreeMap;

use super::capacity::{floor_to_i64, to_f64};
use super::{Capacity, Cluster, Demand};
use crate::description::{Description, NameError, find_name};
use crate::monitoring::CpuLoads;
use crate::tags::TagRules;

/// The CPU, memory, disk and network load of instances, by instance name.
pub type Utilisation = BTreeMap<String, [f64; 4]>;

/// Options that adjust the reported cluster. The default changes nothing.
#[derive(Clone, Debug, Default)]
pub struct PrepareOptions {
    /// Additional prefixes of exclusion tags, without the colon.
    pub exclusion_tags: Vec<String>,
    /// If not empty, only these instances may move.
    pub selected: Vec<String>,
    /// Instances that must not move.
    pub excluded: Vec<String>,
    /// Nodes to treat as offline.
    pub offline: Vec<String>,
    /// Overrides the vCPU ratio of the instance policies.
    pub vcpu_ratio: Option<f64>,
    /// The fraction of each node's disk space that must stay free.
    pub disk_reserve_ratio: f64,
    /// The load of instances. An instance that is not listed has a load of 1 in each resource.
    pub utilisation: Utilisation,
    /// Measured CPU loads. They replace the CPU load in `utilisation`.
    pub cpu_loads: CpuLoads,
    /// Sets the load of all instances to zero.
    pub ignore_utilisation: bool,
    /// Overrides the memory of a KVM node's own system. 0 keeps the reported value.
    pub kvm_node_memory_mib: i64,
}

/// The options name an instance or node that is unknown or ambiguous.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PrepareError {
    /// Names in `selected` or `excluded`.
    #[error("Unknown instance(s): {0:?}")]
    Instances(Vec<String>),
    /// Names in `offline`.
    #[error("wrong node name(s) set as offline: {}", .0.join(","))]
    Nodes(Vec<String>),
}

impl Cluster {
    /// Builds the cluster from its description.
    ///
    /// # Errors
    /// [`PrepareError::Instances`] or [`PrepareError::Nodes`] if a name in the options is unknown
    /// or ambiguous.
    pub fn new(
        mut description: Description,
        options: &PrepareOptions,
    ) -> Result<Self, PrepareError> {
        let mut tags = TagRules::new(&description.tags, &options.exclusion_tags);
        let mut demands: Vec<Demand> =
            description.instances.iter().map(|instance| Demand::new(instance, &mut tags)).collect();
        choose_movable(&description, options, &mut demands)?;
        for (instance, demand) in description.instances.iter().zip(&mut demands) {
            if options.ignore_utilisation {
                demand.utilisation = [0.0; 4];
            } else if let Some(&used) = options.utilisation.get(&instance.name) {
                demand.utilisation = used;
            }
        }
        mark_offline(&mut description, &options.offline)?;
        let mut capacities = Vec::with_capacity(description.nodes.len());
        for node in &mut description.nodes {
            if node.is_kvm && options.kvm_node_memory_mib > 0 {
                node.own_memory_mib = options.kvm_node_memory_mib;
            }
            let mut policy = description.groups[node.group.index()].policy.clone();
            policy.vcpu_ratio = options.vcpu_ratio.unwrap_or(policy.vcpu_ratio);
            let reserve = options.disk_reserve_ratio;
            capacities.push(Capacity::new(node, &policy, &mut tags, reserve));
        }
        let cpu_loads = distribute_cpu_loads(&description, &options.cpu_loads, &mut demands);
        let n_needing_all_lanes = demands.iter().filter(|demand| demand.needs_all_lanes()).count();
        let together = BTreeMap::new();
        let mut cluster = Self {
            description,
            capacities,
            demands,
            cpu_loads,
            n_needing_all_lanes,
            tags,
            together,
        };
        cluster.instances().for_each(|instance| cluster.join_rule(instance));
        cluster.compute_missing_memory();
        Ok(cluster)
    }

    /// Compares each node's reported free memory with the memory of its instances. Memory that is
    /// missing is not available to instances.
    fn compute_missing_memory(&mut self) {
        let mut used = vec![0; self.capacities.len()];
        for instance in &self.description.instances {
            if instance.uses_memory() {
                used[instance.primary.index()] += instance.memory_mib;
            }
        }
        for ((node, capacity), used) in
            self.description.nodes.iter().zip(&mut self.capacities).zip(used)
        {
            let for_instances = floor_to_i64(node.total_memory_mib) - node.own_memory_mib;
            capacity.missing_memory_mib = for_instances - used - node.free_memory_mib;
            capacity.memory_mib = for_instances - capacity.missing_memory_mib.max(0);
        }
    }

    /// Returns a warning for each node with memory or disk space that is neither free nor used by
    /// an instance. The wording and the reverse node order are Ganeti's.
    #[must_use]
    pub fn describe_inconsistencies(&self) -> Vec<String> {
        const MEMORY_MIB: i64 = 512;
        const DISK_MIB: i64 = 1024;
        let mut used = vec![0; self.capacities.len()];
        for instance in
            self.description.instances.iter().filter(|instance| !instance.is_forthcoming)
        {
            for node in std::iter::once(instance.primary).chain(instance.secondary) {
                used[node.index()] += instance.disk_mib;
            }
        }
        let nodes = self.description.nodes.iter().zip(&self.capacities).zip(used).rev();
        nodes
            .filter_map(|((node, capacity), used)| {
                let memory = capacity.missing_memory_mib;
                let disk = floor_to_i64(node.total_disk_mib) - node.free_disk_mib - used;
                let is_inconsistent = memory > MEMORY_MIB || disk > DISK_MIB;
                is_inconsistent.then(|| {
                    let name = &node.name;
                    let disk_gib = disk.div_euclid(1024);
                    format!("node {name} is missing {memory} MB ram and {disk_gib} GB disk")
                })
            })
            .collect()
    }
}

fn choose_movable(
    description: &Description,
    options: &PrepareOptions,
    demands: &mut [Demand],
) -> Result<(), PrepareError> {
    let names = || description.instances.iter().map(|instance| instance.name.as_str());
    let mut unknown = Vec::new();
    let mut find = |requested: &Vec<String>| {
        let mut is_listed = vec![false; demands.len()];
        for name in requested {
            match find_name(names(), name) {
                Ok(index) => is_listed[index] = true,
                Err(NameError::Unknown(name) | NameError::Ambiguous(name)) => unknown.push(name),
            }
        }
        is_listed
    };
    let selected = find(&options.selected);
    let excluded = find(&options.excluded);
    if !unknown.is_empty() {
        return Err(PrepareError::Instances(unknown));
    }
    let group = |node: crate::index::NodeIdx| description.node(node).group;
    for (index, instance) in description.instances.iter().enumerate() {
        let is_split =
            instance.secondary.is_some_and(|node| group(node) != group(instance.primary));
        let is_selected = options.selected.is_empty() || selected[index];
        demands[index].is_movable &= is_selected && !excluded[index] && !is_split;
    }
    Ok(())
}

fn mark_offline(description: &mut Description, offline: &[String]) -> Result<(), PrepareError> {
    let mut unknown = Vec::new();
    for name in offline {
        match find_name(description.nodes.iter().map(|node| node.name.as_str()), name) {
            Ok(index) => description.nodes[index].is_offline = true,
            Err(NameError::Unknown(name) | NameError::Ambiguous(name)) => unknown.push(name),
        }
    }
    if unknown.is_empty() { Ok(()) } else { Err(PrepareError::Nodes(unknown)) }
}

/// Sets each instance's CPU load to its measured load, or to its share of its node's measured load.
/// Returns the node loads if they were measured.
fn distribute_cpu_loads(
    description: &Description,
    measured: &CpuLoads,
    demands: &mut [Demand],
) -> Option<Vec<f64>> {
    const CPU: usize = 0;
    let instances = || description.instances.iter();
    match measured {
        CpuLoads::Unknown => None,
        CpuLoads::Instances(loads) => {
            for (instance, demand) in instances().zip(demands) {
                let load = loads.get(&instance.name);
                demand.utilisation[CPU] = load.copied().unwrap_or(demand.utilisation[CPU]);
            }
            None
        }
        CpuLoads::Nodes(loads) => {
            let mut n_vcpus: Vec<i64> =
                description.nodes.iter().map(|node| node.n_own_cpus).collect();
            for (instance, demand) in instances().zip(&*demands) {
                let exists = !demand.is_forthcoming;
                n_vcpus[instance.primary.index()] += if exists { demand.n_vcpus } else { 0 };
            }
            for (instance, demand) in instances().zip(demands) {
                let node = instance.primary.index();
                let load = loads[node] / to_f64(n_vcpus[node]) * to_f64(demand.n_vcpus);
                demand.utilisation[CPU] = if load.is_finite() { load } else { 0.0 };
            }
            Some(loads.clone())
        }
    }
}
