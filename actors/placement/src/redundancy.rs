//! Global N+1 redundancy: whether a cluster tolerates the failure of a node.
//!
//! It does if all instances of that node can run elsewhere at the same time: DRBD instances on
//! their secondary nodes, instances on shared storage on any node, and the rest recreated on any
//! node with enough capacity. Allocation, `hspace` and `hcheck` all use this module.
//!
//! As in Ganeti, the instances are placed greedily, each where the score is lowest. In a nearly
//! full cluster this can fail even though another order would succeed.

use crate::allocate::AllocateOptions;
use crate::cluster::{Change, Cluster, Layout, Move, Placement};
use crate::description::Mirroring;
use crate::evacuate::relocate;
use crate::failure::FailMode;
use crate::index::{GroupIdx, InstanceIdx, NodeIdx};
use crate::score::Balance;

/// The primary instances of a failed node, grouped by how they recover.
struct AffectedInstances {
    mirrored: Vec<InstanceIdx>,
    shared: Vec<InstanceIdx>,
    fixed: Vec<InstanceIdx>,
}

/// Checks N+1 redundancy for one candidate placement after another.
#[derive(Clone, Debug)]
pub(crate) struct RedundancyCheck<'a> {
    cluster: &'a Cluster,
    before: &'a Layout,
    layout: Layout,
    scope: &'a [NodeIdx],
    /// The nodes whose failure is checked.
    checked: Vec<NodeIdx>,
    /// The node that failed the check most recently. It is checked first, as it usually fails
    /// again.
    last_failing: Option<NodeIdx>,
}

/// Whether the other nodes in `scope` could take over the instances of `node`, apart from those
/// that [`find_instances_without_spare_devices`] returns. One card without a spare would otherwise
/// stop all allocations in its group.
#[must_use]
pub fn tolerates_failure(
    cluster: &Cluster,
    layout: &Layout,
    scope: &[NodeIdx],
    node: NodeIdx,
) -> bool {
    let affected = AffectedInstances::new(cluster, layout, node);
    let Some(taken) = affected.fail_over(cluster, layout, node) else { return false };
    affected.fit_on_one_node(cluster, layout, scope, node, &taken)
        || affected.place_one_by_one(cluster, layout, scope, node, &mut Vec::new())
}

/// The running instances that could fail over from `node`, but would find no free PCI devices.
#[must_use]
pub fn find_instances_without_spare_devices(
    cluster: &Cluster,
    layout: &Layout,
    scope: &[NodeIdx],
    node: NodeIdx,
) -> Vec<InstanceIdx> {
    let mut left_behind = Vec::new();
    if layout.primaries(node).any(|instance| cluster.demand(instance).needs_devices) {
        let affected = AffectedInstances::new(cluster, layout, node);
        affected.place_one_by_one(cluster, layout, scope, node, &mut left_behind);
    }
    left_behind.retain(|&instance| cluster.demand(instance).uses_memory);
    left_behind
}

/// The groups that are not N+1 redundant. Each group is checked on its own.
#[must_use]
pub fn find_groups_at_risk(
    cluster: &Cluster,
    layout: &Layout,
    options: &AllocateOptions,
) -> Vec<GroupIdx> {
    let groups = (0..cluster.description.groups.len()).map(GroupIdx::new);
    groups
        .filter(|&group| {
            let nodes = cluster.nodes_of(group);
            let checked = nodes_to_check(cluster, &nodes, options);
            !checked.iter().all(|&node| tolerates_failure(cluster, layout, &nodes, node))
        })
        .collect()
}

/// Whether the nodes in `scope` tolerate the failure of any one of them.
#[must_use]
pub fn is_redundant(
    cluster: &Cluster,
    layout: &Layout,
    scope: &[NodeIdx],
    options: &AllocateOptions,
) -> bool {
    let checked = nodes_to_check(cluster, scope, options);
    checked.iter().all(|&node| tolerates_failure(cluster, layout, scope, node))
}

fn nodes_to_check(cluster: &Cluster, scope: &[NodeIdx], options: &AllocateOptions) -> Vec<NodeIdx> {
    let is_checked = |&node: &NodeIdx| {
        let capacity = cluster.capacity(node);
        let is_accepted = options.accept_existing && capacity.is_offline;
        !is_accepted && !options.unchecked_groups.contains(&capacity.group)
    };
    scope.iter().copied().filter(is_checked).collect()
}

impl<'a> RedundancyCheck<'a> {
    pub(crate) fn new(
        cluster: &'a Cluster,
        layout: &'a Layout,
        scope: &'a [NodeIdx],
        options: &AllocateOptions,
    ) -> Self {
        let checked = nodes_to_check(cluster, scope, options);
        let copy = layout.clone();
        Self { cluster, before: layout, layout: copy, scope, checked, last_failing: None }
    }

    /// Whether the cluster would still be redundant after `change`, which adds a new instance.
    pub(crate) fn holds_after(&mut self, change: &Change) -> bool {
        self.layout.apply(self.cluster, change);
        let Self { cluster, layout, scope, checked, last_failing, .. } = &*self;
        let fails = |node: &NodeIdx| !tolerates_failure(cluster, layout, scope, *node);
        let failing =
            last_failing.filter(|node| fails(node)).or_else(|| checked.iter().copied().find(fails));
        self.layout.undo_admit(self.cluster, change, self.before);
        self.last_failing = failing.or(self.last_failing);
        failing.is_none()
    }
}

/// The memory in MiB that failed-over instances take on each node.
type FailoverMemory = Vec<(NodeIdx, i64)>;

impl AffectedInstances {
    fn new(cluster: &Cluster, layout: &Layout, node: NodeIdx) -> Self {
        let mut affected = Self { mirrored: Vec::new(), shared: Vec::new(), fixed: Vec::new() };
        for instance in layout.primaries(node) {
            let template = cluster.description.instance(instance).template;
            match template.mirroring() {
                Mirroring::Internal => affected.mirrored.push(instance),
                _ if template.leaves_failing_node() => affected.shared.push(instance),
                _ => affected.fixed.push(instance),
            }
        }
        affected
    }

    /// Checks that the DRBD instances can fail over, and returns the memory that they would take.
    fn fail_over(
        &self,
        cluster: &Cluster,
        layout: &Layout,
        node: NodeIdx,
    ) -> Option<FailoverMemory> {
        let mut taken = FailoverMemory::new();
        let failed_capacity = cluster.capacity(node);
        for &instance in &self.mirrored {
            let demand = cluster.demand(instance);
            let placement = layout.placement(instance);
            let other = placement.secondary?;
            let capacity = cluster.capacity(other);
            // The disks stay in place, so only the hard limits apply.
            let has_disks = |candidate: NodeIdx, may_be_full: bool| {
                let resources = &layout.load(candidate).real;
                let spindles = demand.n_spindles.map_or(-1, |_| resources.n_free_spindles);
                (may_be_full || resources.free_disk_mib > 0)
                    && (!cluster.capacity(candidate).exclusive_storage || spindles >= 0)
            };
            let memory = if demand.uses_memory { demand.memory_mib } else { 0 };
            let index =
                taken.iter().position(|(target, _)| *target == other).unwrap_or_else(|| {
                    taken.push((other, 0));
                    taken.len() - 1
                });
            taken[index].1 += memory;
            let is_possible = layout.load(other).unallocated_memory_mib(capacity) > taken[index].1
                && cluster.can_migrate(node, other)
                && has_disks(other, false)
                && has_disks(node, failed_capacity.is_offline);
            if !is_possible {
                return None;
            }
        }
        Some(taken)
    }

    /// Whether a single node can take all remaining instances. This is the usual case, and then no
    /// placement order can fail.
    fn fit_on_one_node(
        &self,
        cluster: &Cluster,
        layout: &Layout,
        scope: &[NodeIdx],
        node: NodeIdx,
        taken: &FailoverMemory,
    ) -> bool {
        if self.shared.is_empty() && self.fixed.is_empty() {
            return true;
        }
        let placed = || self.shared.iter().chain(&self.fixed);
        if placed().any(|&instance| cluster.demand(instance).needs_devices) {
            return false;
        }
        let memory = |&instance: &InstanceIdx| match cluster.demand(instance) {
            demand if demand.uses_memory => demand.memory_mib,
            _ => 0,
        };
        let disk = |&instance: &InstanceIdx| match cluster.demand(instance) {
            demand if demand.is_local => demand.disk_mib,
            _ => 0,
        };
        let memory = placed().map(memory).sum::<i64>();
        let disk = placed().map(disk).sum::<i64>();
        let group = cluster.capacity(node).group;
        scope.iter().any(|&other| {
            let capacity = cluster.capacity(other);
            let load = layout.load(other);
            let taken =
                taken.iter().find(|(target, _)| *target == other).map_or(0, |taken| taken.1);
            other != node
                && capacity.group == group
                && load.unallocated_memory_mib(capacity) > memory + taken
                && (disk == 0 || load.real.free_disk_mib > disk)
                && (self.fixed.is_empty() || !capacity.exclusive_storage)
                && cluster.can_migrate(node, other)
        })
    }

    /// Whether greedy placement finds a node for every instance that it does not add to
    /// `left_behind` for lack of devices.
    fn place_one_by_one(
        &self,
        cluster: &Cluster,
        layout: &Layout,
        scope: &[NodeIdx],
        node: NodeIdx,
        left_behind: &mut Vec<InstanceIdx>,
    ) -> bool {
        let mut layout = layout.clone();
        for &instance in &self.mirrored {
            match layout.try_move(cluster, instance, Move::Failover, true) {
                Ok(change) => layout.apply(cluster, &change),
                Err(FailMode::Devices) => left_behind.push(instance),
                Err(_) => return false,
            }
        }
        let group = cluster.capacity(node).group;
        let in_group = |other: &NodeIdx| cluster.capacity(*other).group == group;
        let members: Vec<NodeIdx> = scope.iter().copied().filter(in_group).collect();
        let targets: Vec<NodeIdx> =
            members.iter().copied().filter(|&member| member != node).collect();
        let lacks_devices = |layout: &Layout, instance| {
            let lacks = |&node: &NodeIdx| layout.check_devices(cluster, instance, node).is_err();
            cluster.demand(instance).needs_devices && targets.iter().all(lacks)
        };
        for &instance in &self.shared {
            if lacks_devices(&layout, instance) {
                left_behind.push(instance);
                continue;
            }
            let result =
                relocate(cluster, &layout, instance, &members, &targets, Move::FailoverToAny, true);
            match result {
                Ok((_, change)) => layout.apply(cluster, &change),
                Err(_) => return false,
            }
        }
        let mut fixed = self.fixed.clone();
        fixed.retain(|&instance| !lacks_devices(&layout, instance));
        fixed.sort_by_key(|&instance| std::cmp::Reverse(cluster.demand(instance).memory_mib));
        for instance in fixed {
            let Some((target, change)) = recreate(cluster, &layout, scope, instance, &targets)
            else {
                return false;
            };
            layout.add_duplicate(cluster, instance, target, &change);
        }
        true
    }
}

/// Finds the best node on which to recreate an instance that cannot move. It stays in its group, so
/// the policy is not checked: one instance that violates it would forbid all others.
fn recreate(
    cluster: &Cluster,
    layout: &Layout,
    scope: &[NodeIdx],
    instance: InstanceIdx,
    targets: &[NodeIdx],
) -> Option<(NodeIdx, Change)> {
    let mut balance = Balance::new(cluster, layout, scope);
    let mut best: Option<(f64, NodeIdx, Change)> = None;
    for &node in targets {
        let placement = Placement { primary: node, secondary: None };
        let Ok(change) = layout.admit(cluster, instance, placement, true) else { continue };
        let score = balance.score_after(cluster, layout, &change);
        if best.as_ref().is_none_or(|(lowest, ..)| score <= *lowest) {
            best = Some((score, node, change));
        }
    }
    best.map(|(_, node, change)| (node, change))
}
