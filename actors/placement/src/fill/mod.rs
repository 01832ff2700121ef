//! Capacity planning: how many more instances fit (`hspace`).
//!
//! Instances of one size are allocated until no more fit. Tiered allocation then shrinks the
//! instance in the resource that ran out, and continues.

mod shrink;
mod tiers;

pub use tiers::fill_in_tiers;

use crate::allocate::{AllocateOptions, Allocator, Attempts, FailCounts, Targets};
use crate::cluster::{Cluster, Layout, floor_to_i64, to_f64};
use crate::description::Instance;
use crate::failure::FailMode;
use crate::index::NodeIdx;
use crate::redundancy::is_redundant;

/// The minimum size of the first batches that are allocated without N+1 checks.
const BATCH_MIN: usize = 20;

/// The state of a cluster after new instances have been allocated.
#[derive(Clone, Debug)]
pub struct FillResult {
    /// The layout, including the new instances.
    pub layout: Layout,
    /// The new instances, with their nodes set.
    pub placed: Vec<Instance>,
    /// Why the next instance does not fit.
    pub failures: FailCounts,
    is_not_redundant: bool,
}

impl FillResult {
    /// The initial state, without any new instances.
    #[must_use]
    pub fn new(layout: Layout) -> Self {
        Self {
            layout,
            placed: Vec::new(),
            failures: FailCounts::default(),
            is_not_redundant: false,
        }
    }

    /// Records that nothing can be allocated because the cluster already fails N+1.
    pub fn mark_not_redundant(&mut self) {
        self.is_not_redundant = true;
        self.failures = FailCounts::default();
        self.failures.add(FailMode::N1, 1);
    }

    /// The failure count for each reason. After [`Self::mark_not_redundant`], only [`FailMode::N1`]
    /// is listed.
    #[must_use]
    pub fn reasons(&self) -> Vec<(FailMode, usize)> {
        let is_refused = self.is_not_redundant;
        let known = self.failures.iter().filter(|(reason, _)| reason.is_known_to_ganeti());
        known.filter(|(reason, _)| !is_refused || *reason == FailMode::N1).collect()
    }
}

/// Allocates new instances until the cluster is full.
#[derive(Debug)]
pub struct Filler<'a> {
    cluster: &'a mut Cluster,
    /// The number of instances that existed at the start.
    n_before: usize,
    scope: Vec<NodeIdx>,
    targets: &'a Targets,
    options: &'a AllocateOptions,
}

impl<'a> Filler<'a> {
    /// Starts from the cluster's current instances.
    pub fn new(
        cluster: &'a mut Cluster,
        targets: &'a Targets,
        options: &'a AllocateOptions,
    ) -> Self {
        let scope = cluster.nodes().collect();
        Self { n_before: cluster.instances().len(), cluster, scope, targets, options }
    }

    /// Removes the instances that were added after `start`, and starts from there.
    pub fn new_after(
        cluster: &'a mut Cluster,
        targets: &'a Targets,
        options: &'a AllocateOptions,
        start: &FillResult,
    ) -> Self {
        Self::reset(cluster, start);
        Self::new(cluster, targets, options)
    }

    /// Removes the instances that were added to the cluster after `start`.
    pub fn reset(cluster: &mut Cluster, start: &FillResult) {
        while cluster.instances().len() > start.layout.placements.len() {
            cluster.remove_last_instance();
        }
    }

    /// Leaves the cluster with the original instances and those in `filled`.
    pub fn finish(mut self, filled: &FillResult) {
        self.sync_instances(filled);
    }

    /// Makes the cluster's new instances match those in `filled`.
    fn sync_instances(&mut self, filled: &FillResult) {
        let n = self.n_before + filled.placed.len();
        let is_known = |index: usize| {
            let known = self.cluster.description.instances.get(self.n_before + index);
            known.is_some_and(|known| *known == filled.placed[index])
        };
        let n_known = (0..filled.placed.len()).take_while(|&index| is_known(index)).count();
        while self.cluster.instances().len() > self.n_before + n_known {
            self.cluster.remove_last_instance();
        }
        for instance in &filled.placed[n_known..] {
            self.cluster.add_instance(instance.clone());
        }
        debug_assert_eq!(self.cluster.instances().len(), n);
    }

    /// Adds one more instance to the cluster and tries to find a placement for it.
    fn attempt(
        &mut self,
        filled: &FillResult,
        instance: &Instance,
        capacity_checks: bool,
    ) -> Attempts<f64> {
        let mut instance = instance.clone();
        instance.name = format!("new-{}", filled.placed.len());
        let idx = self.cluster.add_instance(instance);
        let options = AllocateOptions { capacity_checks, ..self.options.clone() };
        let cluster = &*self.cluster;
        let layout = &filled.layout;
        let allocator = Allocator { cluster, layout, options: &options, scope: &self.scope };
        allocator.attempt(idx, self.targets)
    }

    /// Allocates instances one at a time, up to `n_max`.
    fn fill_singly(
        &mut self,
        mut filled: FillResult,
        instance: &Instance,
        n_max: Option<usize>,
        capacity_checks: bool,
    ) -> FillResult {
        // For DRBD, the memory reserve on the secondary node already ensures N+1.
        let capacity_checks = capacity_checks && !instance.template.has_secondary();
        let mut n_left = n_max;
        loop {
            let attempts = self.attempt(&filled, instance, capacity_checks);
            filled.failures = attempts.failures;
            let solution = attempts.best.filter(|_| n_left != Some(0));
            let Some(solution) = solution else {
                self.cluster.remove_last_instance();
                return filled;
            };
            filled.layout.apply(self.cluster, &solution.change);
            let last = self.cluster.description.instances.len() - 1;
            let placed = &mut self.cluster.description.instances[last];
            placed.primary = solution.change.placement.primary;
            placed.secondary = solution.change.placement.secondary;
            filled.placed.push(placed.clone());
            n_left = n_left.map(|n| n - 1);
        }
    }

    /// Allocates copies of `instance` until no more fit or `n_max` is reached.
    ///
    /// Instances are allocated in batches without N+1 checks. If the cluster is still redundant
    /// after a batch, it was at every step. Otherwise the batch is discarded, and allocation goes
    /// on with smaller batches and finally with a check per instance.
    pub fn fill(
        &mut self,
        mut filled: FillResult,
        instance: &Instance,
        mut n_max: Option<usize>,
    ) -> FillResult {
        self.sync_instances(&filled);
        if !self.options.capacity_checks {
            return self.fill_singly(filled, instance, n_max, false);
        }
        for batch_size in [self.estimate_count(&filled.layout, instance), BATCH_MIN / 2] {
            loop {
                let n = n_max.map_or(batch_size, |n| n.min(batch_size));
                let next = self.fill_singly(filled.clone(), instance, Some(n), false);
                let cluster = &*self.cluster;
                let scope = self.scope.as_slice();
                if !is_redundant(cluster, &next.layout, scope, self.options) {
                    self.sync_instances(&filled);
                    break;
                }
                let n_new = next.placed.len() - filled.placed.len();
                filled = next;
                n_max = n_max.map(|n_max| n_max.saturating_sub(batch_size));
                if n_new == 0 || n_max == Some(0) {
                    return filled;
                }
            }
        }
        self.fill_singly(filled, instance, n_max, true)
    }

    /// A low estimate of how many instances fit.
    fn estimate_count(&self, layout: &Layout, instance: &Instance) -> usize {
        let available =
            |&node: &NodeIdx| layout.load(node).available_memory_mib(self.cluster.capacity(node));
        let available: i64 = self.scope.iter().map(available).sum();
        let n = floor_to_i64(to_f64(available) / to_f64(instance.memory_mib.max(1)));
        usize::try_from(n).unwrap_or_default().saturating_sub(self.scope.len()).max(BATCH_MIN)
    }
}
