//! Allocation in clusters with exclusive storage.
//!
//! The goal here is not an even load but to lose as few future allocations as possible. For each
//! minimum size in the instance policy, largest first, the metric counts how many fewer instances
//! of that size fit after the placement.

use super::attempts::{Attempts, Metric, Solution};
use super::groups::{GroupAttempts, check_networks, choose_best_group, describe, lookup_group};
use super::{AllocateError, AllocateOptions, Allocation, AllocationRequest, Targets};
use crate::cluster::{Cluster, Demand, Layout, Load, Placement};
use crate::description::{AllocPolicy, DiskTemplate, Instance, InstanceStatus, Policy, Spec};
use crate::failure::FailMode;
use crate::index::{GroupIdx, InstanceIdx, NodeIdx};
use crate::tags::TagRules;

/// The cost of a placement. On a tie, the placement that leaves less free disk space wins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd)]
pub struct LostAllocations {
    /// How many fewer instances fit, for each minimum size in the policy.
    pub lost: Vec<i64>,
    /// The free disk space that remains on the chosen nodes.
    pub free_disk_mib: i64,
}

impl Metric for LostAllocations {
    fn to_text(&self) -> String {
        let lost: Vec<String> = self.lost.iter().map(i64::to_string).collect();
        format!("([{}],{})", lost.join(","), self.free_disk_mib)
    }
}

/// Whether all nodes of `group` have exclusive storage. `None` means all allocable groups.
#[must_use]
pub fn is_dedicated(cluster: &Cluster, group: Option<&str>) -> bool {
    let is_relevant = |node: NodeIdx| {
        let node_group = &cluster.description.groups[cluster.capacity(node).group.index()];
        match group {
            Some(name) => node_group.name == name,
            None => node_group.alloc_policy != AllocPolicy::Unallocable,
        }
    };
    cluster.nodes().all(|node| cluster.capacity(node).exclusive_storage || !is_relevant(node))
}

/// The minimum instance size of each policy range, largest disk first.
fn minimum_sizes(policy: &Policy) -> Vec<Demand> {
    let mut specs: Vec<Spec> = policy.bounds.iter().map(|bounds| bounds.min).collect();
    specs.sort_by_key(|spec| std::cmp::Reverse(spec.disk_mib));
    let demand = |spec: &Spec| {
        let instance = Instance {
            name: String::new(),
            memory_mib: spec.memory_mib,
            disk_mib: spec.disk_mib,
            disks: Vec::new(),
            n_vcpus: spec.n_cpus,
            status: InstanceStatus::Running,
            auto_balance: false,
            is_pinned: false,
            constraints: Default::default(),
            primary: NodeIdx(0),
            secondary: None,
            template: DiskTemplate::Plain,
            tags: Vec::new(),
            spindle_use: spec.spindle_use,
            networks: Vec::new(),
            is_forthcoming: false,
        };
        Demand::new(&instance, &mut TagRules::default())
    };
    specs.iter().map(demand).collect()
}

/// How many instances of each size would fit on a node.
fn count_fitting(cluster: &Cluster, node: NodeIdx, load: &Load, sizes: &[Demand]) -> Vec<i64> {
    let capacity = cluster.capacity(node);
    let n_fitting = |size: &Demand| {
        let mut load = *load;
        let mut n = 0;
        while load.add_primary(capacity, size, 0, 0, false).is_ok() {
            n += 1;
        }
        n
    };
    sizes.iter().map(n_fitting).collect()
}

impl AllocationRequest {
    /// Finds a placement for the instance in a cluster with exclusive storage.
    ///
    /// # Errors
    /// Without a requested group, [`AllocateError::NoPlacement`] if the instance fits in no group.
    /// With one, [`AllocateError::UnknownGroup`], [`AllocateError::NotConnected`],
    /// [`AllocateError::NoOnlineNodes`] or [`AllocateError::TooFewOnlineNodes`].
    pub fn allocate_dedicated(
        &self,
        cluster: &Cluster,
        layout: &Layout,
        options: &AllocateOptions,
    ) -> Result<Allocation, AllocateError> {
        let attempt = |group| {
            check_networks(cluster, group, self.instance)?;
            self.attempt_dedicated(cluster, layout, options, group)
        };
        if let Some(name) = &self.group {
            let group = lookup_group(cluster, name)?;
            let attempts = attempt(group)?;
            let log = vec![describe(cluster, group, &Ok(attempts.clone()))];
            return Ok(Allocation { change: attempts.best.map(|solution| solution.change), log });
        }
        let groups = (0..cluster.description.groups.len()).map(GroupIdx::new);
        let groups = groups.filter(|&group| !cluster.nodes_of(group).is_empty());
        let tried: GroupAttempts<LostAllocations> =
            groups.map(|group| (group, attempt(group))).collect();
        let (group, solution, log) = choose_best_group(cluster, tried, Vec::new())?;
        Ok(Allocation::in_group(cluster, group, solution.change, log))
    }

    fn attempt_dedicated(
        &self,
        cluster: &Cluster,
        layout: &Layout,
        options: &AllocateOptions,
        group: GroupIdx,
    ) -> Result<Attempts<LostAllocations>, AllocateError> {
        let nodes = cluster.nodes_of(group);
        let targets = Targets::select(cluster, &nodes, options, self.n_nodes, false);
        if let Some(error) = targets.empty_error(cluster) {
            return Err(error);
        }
        let sizes = minimum_sizes(&cluster.description.groups[group.index()].policy);
        let mut attempts = Attempts::default();
        let mut attempt = |placement: Placement| {
            let result = rate_placement(cluster, layout, options, self.instance, placement, &sizes);
            let mut single = Attempts::default();
            match result {
                Ok(solution) => {
                    single.n_solutions = 1;
                    single.best = Some(solution);
                }
                Err(reason) => single.failures.add(reason, 1),
            }
            attempts.merge(single);
        };
        match targets {
            Targets::Nodes(nodes) => {
                for primary in nodes {
                    attempt(Placement { primary, secondary: None });
                }
            }
            Targets::Pairs(primaries, secondaries) => {
                for &primary in &primaries {
                    for &other in secondaries.iter().filter(|&&other| other != primary) {
                        attempt(Placement { primary, secondary: Some(other) });
                    }
                }
            }
        }
        Ok(attempts)
    }
}

fn rate_placement(
    cluster: &Cluster,
    layout: &Layout,
    options: &AllocateOptions,
    instance: InstanceIdx,
    placement: Placement,
    sizes: &[Demand],
) -> Result<Solution<LostAllocations>, FailMode> {
    cluster.check_policy(instance, placement.primary)?;
    let change = layout.admit(cluster, instance, placement, options.ignore_soft_errors)?;
    let mut metric = LostAllocations { lost: vec![0; sizes.len()], free_disk_mib: 0 };
    for (node, load) in change.loads() {
        let before = count_fitting(cluster, node, layout.load(node), sizes);
        let after = count_fitting(cluster, node, &load, sizes);
        for (lost, (before, after)) in metric.lost.iter_mut().zip(before.iter().zip(after)) {
            *lost += before - after;
        }
        metric.free_disk_mib += load.real.free_disk_mib;
    }
    Ok(Solution { change, metric })
}
