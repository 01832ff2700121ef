//! Selection of the node group for a new instance.

use super::attempts::{Attempts, Metric, Solution};
use super::{AllocateError, AllocateOptions, Allocator, MissingNetwork, Targets};
use crate::cluster::{Change, Cluster, Layout};
use crate::description::AllocPolicy;
use crate::index::{GroupIdx, InstanceIdx, NodeIdx};

/// A request to allocate an instance that has no placement yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllocationRequest {
    /// The instance, which must already have been added to the [`Cluster`].
    pub instance: InstanceIdx,
    /// The number of nodes that the instance needs: 1, or 2 for DRBD.
    pub n_nodes: usize,
    /// The name or UUID of the required group. `None` allows any group.
    pub group: Option<String>,
}

/// The result of allocating one instance.
#[derive(Clone, Debug)]
pub struct Allocation {
    /// The chosen placement and the resulting node loads. `None` if the instance does not fit.
    pub change: Option<Change>,
    /// A human-readable summary for each group that was tried.
    pub log: Vec<String>,
}

/// The allocation result for each group.
pub(super) type GroupAttempts<M> = Vec<(GroupIdx, Result<Attempts<M>, AllocateError>)>;

impl AllocationRequest {
    /// Finds a placement for the instance.
    ///
    /// # Errors
    /// Without a requested group, [`AllocateError::NoPlacement`] if the instance fits in no group,
    /// or [`AllocateError::NoAllowedGroup`] if no group has nodes. With one,
    /// [`AllocateError::UnknownGroup`], [`AllocateError::NotConnected`],
    /// [`AllocateError::NoOnlineNodes`] or [`AllocateError::TooFewOnlineNodes`].
    pub fn allocate(
        &self,
        cluster: &Cluster,
        layout: &Layout,
        options: &AllocateOptions,
    ) -> Result<Allocation, AllocateError> {
        let Some(name) = &self.group else {
            let (group, solution, log) = self.find_group(cluster, layout, options, None)?;
            return Ok(Allocation::in_group(cluster, group, solution.change, log));
        };
        let group = lookup_group(cluster, name)?;
        let nodes = cluster.nodes_of(group);
        check_networks(cluster, group, self.instance)?;
        let attempts = self.attempt(cluster, layout, options, &nodes, &nodes)?;
        let log = vec![describe(cluster, group, &Ok(attempts.clone()))];
        Ok(Allocation { change: attempts.best.map(|solution| solution.change), log })
    }

    fn attempt(
        &self,
        cluster: &Cluster,
        layout: &Layout,
        options: &AllocateOptions,
        scope: &[NodeIdx],
        nodes: &[NodeIdx],
    ) -> Result<Attempts<f64>, AllocateError> {
        let targets = Targets::select(cluster, nodes, options, self.n_nodes, false);
        if let Some(error) = targets.empty_error(cluster) {
            return Err(error);
        }
        Ok(Allocator { cluster, layout, options, scope }.attempt(self.instance, &targets))
    }

    /// Returns the best group, the best placement in it, and the log. `allowed` limits the groups.
    pub(crate) fn find_group(
        &self,
        cluster: &Cluster,
        layout: &Layout,
        options: &AllocateOptions,
        allowed: Option<&[GroupIdx]>,
    ) -> Result<(GroupIdx, Solution<f64>, Vec<String>), AllocateError> {
        let scope: Vec<NodeIdx> = cluster.nodes().collect();
        let mut tried = GroupAttempts::new();
        let mut log = Vec::new();
        let all_groups: Vec<GroupIdx> =
            (0..cluster.description.groups.len()).map(GroupIdx::new).collect();
        for &group in &all_groups {
            let nodes = cluster.nodes_of(group);
            if nodes.is_empty() || allowed.is_some_and(|allowed| !allowed.contains(&group)) {
                continue;
            }
            match find_missing_network(cluster, group, self.instance) {
                Some(missing) => log.push(format!("group {missing}")),
                None => {
                    tried.push((group, self.attempt(cluster, layout, options, &scope, &nodes)));
                }
            }
        }
        if tried.is_empty() && log.is_empty() {
            let names = |groups: &[GroupIdx]| {
                let name =
                    |group: &GroupIdx| cluster.description.groups[group.index()].name.clone();
                groups.iter().map(name).collect::<Vec<_>>()
            };
            return Err(AllocateError::NoAllowedGroup {
                allowed: names(allowed.unwrap_or_default()),
                all: names(&all_groups),
            });
        }
        choose_best_group(cluster, tried, log)
    }
}

impl Allocation {
    pub(super) fn in_group(
        cluster: &Cluster,
        group: GroupIdx,
        change: Change,
        log: Vec<String>,
    ) -> Self {
        let name = &cluster.description.groups[group.index()].name;
        let selected = std::iter::once(format!("Selected group: {name}"));
        Self { change: Some(change), log: selected.chain(log).collect() }
    }
}

/// Looks up a group by name or UUID.
pub(super) fn lookup_group(cluster: &Cluster, name: &str) -> Result<GroupIdx, AllocateError> {
    let unknown = || AllocateError::UnknownGroup { name: name.to_owned() };
    cluster.description.find_group(name).ok_or_else(unknown)
}

/// Checks whether the instance needs a network that the group is not connected to.
fn find_missing_network(
    cluster: &Cluster,
    group: GroupIdx,
    instance: InstanceIdx,
) -> Option<MissingNetwork> {
    let instance = cluster.description.instance(instance);
    let group = &cluster.description.groups[group.index()];
    let is_missing = instance.networks.iter().any(|network| !group.networks.contains(network));
    is_missing
        .then(|| MissingNetwork { group: group.name.clone(), instance: instance.name.clone() })
}

pub(super) fn check_networks(
    cluster: &Cluster,
    group: GroupIdx,
    instance: InstanceIdx,
) -> Result<(), AllocateError> {
    match find_missing_network(cluster, group, instance) {
        Some(missing) => Err(AllocateError::NotConnected(missing)),
        None => Ok(()),
    }
}

pub(super) fn describe<M: Metric>(
    cluster: &Cluster,
    group: GroupIdx,
    result: &Result<Attempts<M>, AllocateError>,
) -> String {
    let group = &cluster.description.groups[group.index()];
    match result {
        Ok(attempts) => {
            let policy = group.alloc_policy.as_str();
            format!("Group {} ({policy}): {}", group.name, attempts.describe(cluster))
        }
        Err(error) => format!("Group {}: error {error}", group.name),
    }
}

/// Picks the best group with a solution, by allocation policy and then by metric. On a tie, the
/// last group wins.
pub(super) fn choose_best_group<M: Metric>(
    cluster: &Cluster,
    tried: GroupAttempts<M>,
    mut log: Vec<String>,
) -> Result<(GroupIdx, Solution<M>, Vec<String>), AllocateError> {
    log.extend(tried.iter().map(|(group, result)| describe(cluster, *group, result)));
    let policy = |group: GroupIdx| cluster.description.groups[group.index()].alloc_policy;
    let mut best: Option<(GroupIdx, Solution<M>)> = None;
    for (group, result) in tried {
        let Ok(Attempts { best: Some(solution), .. }) = result else { continue };
        let is_better = best.as_ref().is_none_or(|(other, old)| {
            (policy(group), &solution.metric) <= (policy(*other), &old.metric)
        });
        if policy(group) != AllocPolicy::Unallocable && is_better {
            best = Some((group, solution));
        }
    }
    match best {
        Some((group, solution)) => Ok((group, solution, log)),
        None => Err(AllocateError::NoPlacement { log }),
    }
}
