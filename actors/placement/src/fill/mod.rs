//! How many more instances fit (`hspace`).
//!
//! Instances of one size are placed until none fits any more. In tiers, what is too much of them is
//! then made smaller, and it goes on.

mod shrink;
mod tiers;

pub use tiers::fill_in_tiers;

use crate::allocate::{AllocateOptions, Allocator, Attempts, FailCounts, Targets};
use crate::cluster::{Cluster, Layout, fraction, whole};
use crate::description::Instance;
use crate::failure::FailMode;
use crate::index::NodeIdx;
use crate::redundancy::is_redundant;

/// Most instances that are tried at once without a look at what happens if a node fails.
const STEP_MIN: usize = 20;

/// A cluster with as many instances as fit.
#[derive(Clone, Debug)]
pub struct Filled {
    /// Where they are.
    pub layout: Layout,
    /// Those that are new, with their places.
    pub placed: Vec<Instance>,
    /// Why one more does not fit.
    pub failures: FailCounts,
    is_refused: bool,
}

impl Filled {
    /// A cluster as it is.
    #[must_use]
    pub fn start(layout: Layout) -> Self {
        Self { layout, placed: Vec::new(), failures: FailCounts::default(), is_refused: false }
    }

    /// Notes that nothing may be placed because the cluster cannot lose a node as it is.
    pub fn refuse(&mut self) {
        self.is_refused = true;
        self.failures = FailCounts::default();
        self.failures.add(FailMode::N1, 1);
    }

    /// Why no more fits, and how often that was the reason. Where nothing was tried there is only
    /// one.
    #[must_use]
    pub fn reasons(&self) -> Vec<(FailMode, usize)> {
        let is_refused = self.is_refused;
        self.failures.iter().filter(|(reason, _)| !is_refused || *reason == FailMode::N1).collect()
    }
}

/// Places instances.
#[derive(Debug)]
pub struct Filler<'a> {
    cluster: &'a mut Cluster,
    /// Instances that were there before.
    n_before: usize,
    scope: Vec<NodeIdx>,
    targets: &'a Targets,
    options: &'a AllocateOptions,
}

impl<'a> Filler<'a> {
    /// Begins with the instances that are there.
    pub fn new(
        cluster: &'a mut Cluster,
        targets: &'a Targets,
        options: &'a AllocateOptions,
    ) -> Self {
        let scope = cluster.nodes().collect();
        Self { n_before: cluster.instances().len(), cluster, scope, targets, options }
    }

    /// Begins again with what was there before others were placed.
    pub fn new_after(
        cluster: &'a mut Cluster,
        targets: &'a Targets,
        options: &'a AllocateOptions,
        start: &Filled,
    ) -> Self {
        Self::forget(cluster, start);
        Self::new(cluster, targets, options)
    }

    /// Makes a cluster know only the instances of this start.
    pub fn forget(cluster: &mut Cluster, start: &Filled) {
        while cluster.instances().len() > start.layout.places.len() {
            cluster.remove_last_instance();
        }
    }

    /// Leaves the cluster with the instances that have been placed.
    pub fn finish(mut self, filled: &Filled) {
        self.know(filled);
    }

    /// Makes the cluster know the instances that have been placed, and no others.
    fn know(&mut self, filled: &Filled) {
        let n = self.n_before + filled.placed.len();
        let is_known = |at: usize| {
            let known = self.cluster.description.instances.get(self.n_before + at);
            known.is_some_and(|known| *known == filled.placed[at])
        };
        let n_known = (0..filled.placed.len()).take_while(|&at| is_known(at)).count();
        while self.cluster.instances().len() > self.n_before + n_known {
            self.cluster.remove_last_instance();
        }
        for instance in &filled.placed[n_known..] {
            self.cluster.add_instance(instance.clone());
        }
        debug_assert_eq!(self.cluster.instances().len(), n);
    }

    /// Tries one more instance.
    fn attempt(
        &mut self,
        filled: &Filled,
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

    /// Places one after the other, up to so many.
    fn fill_singly(
        &mut self,
        mut filled: Filled,
        instance: &Instance,
        n_max: Option<usize>,
        capacity_checks: bool,
    ) -> Filled {
        // Each node keeps memory for those whose copies it has, so that is looked at anyway.
        let capacity_checks = capacity_checks && !instance.template.has_secondary();
        let mut n_left = n_max;
        loop {
            let attempts = self.attempt(&filled, instance, capacity_checks);
            filled.failures = attempts.failures;
            let found = attempts.best.filter(|_| n_left != Some(0));
            let Some(found) = found else {
                self.cluster.remove_last_instance();
                return filled;
            };
            filled.layout.make(self.cluster, &found.change);
            let last = self.cluster.description.instances.len() - 1;
            let placed = &mut self.cluster.description.instances[last];
            placed.primary = found.change.place.primary;
            placed.secondary = found.change.place.secondary;
            filled.placed.push(placed.clone());
            n_left = n_left.map(|n| n - 1);
        }
    }

    /// Places instances that are all like this one.
    ///
    /// Many at once are placed without a look at what happens if a node fails. If the cluster can
    /// then still lose any node, it could at every step; else they are placed again more carefully.
    pub fn fill(
        &mut self,
        mut filled: Filled,
        instance: &Instance,
        mut n_max: Option<usize>,
    ) -> Filled {
        self.know(&filled);
        if !self.options.capacity_checks {
            return self.fill_singly(filled, instance, n_max, false);
        }
        for step in [self.guess(&filled.layout, instance), STEP_MIN / 2] {
            loop {
                let n = n_max.map_or(step, |n| n.min(step));
                let next = self.fill_singly(filled.clone(), instance, Some(n), false);
                let cluster = &*self.cluster;
                let scope = self.scope.as_slice();
                if !is_redundant(cluster, &next.layout, scope, self.options) {
                    self.know(&filled);
                    break;
                }
                let n_new = next.placed.len() - filled.placed.len();
                filled = next;
                n_max = n_max.map(|n_max| n_max.saturating_sub(step));
                if n_new == 0 || n_max == Some(0) {
                    return filled;
                }
            }
        }
        self.fill_singly(filled, instance, n_max, true)
    }

    /// About how many fit, rather less.
    fn guess(&self, layout: &Layout, instance: &Instance) -> usize {
        let available =
            |&node: &NodeIdx| layout.load(node).available_memory_mib(self.cluster.capacity(node));
        let available: i64 = self.scope.iter().map(available).sum();
        let n = whole(fraction(available) / fraction(instance.memory_mib.max(1)));
        usize::try_from(n).unwrap_or_default().saturating_sub(self.scope.len()).max(STEP_MIN)
    }
}
