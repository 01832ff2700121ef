//! Tiered allocation: the instances get smaller as the cluster fills up.

use std::collections::{BTreeMap, BTreeSet};

use super::shrink::shrink;
use super::{FillResult, Filler};
use crate::allocate::FailCounts;
use crate::description::{Bounds, Instance, Spec};
use crate::failure::FailMode;
use crate::redundancy::is_redundant;

/// Whether an instance fits, and the failure counts.
type SizeResult = (bool, FailCounts);

/// The search for the next smaller instance size that fits in a fixed layout.
///
/// Thousands of sizes can lie between one that does not fit and the next that does, and most fail
/// like their predecessor: reducing a resource can only remove failures caused by that resource. So
/// a binary search finds where the result changes, within a range that the policies treat alike.
struct SizeSearch<'a, 'b> {
    filler: &'a mut Filler<'b>,
    filled: &'a FillResult,
    /// Whether the layout is N+1 redundant before anything is added.
    is_redundant: bool,
    cache: BTreeMap<(Size, bool), SizeResult>,
    /// Sizes from which reducing this resource has already been tried without success.
    dead_ends: BTreeSet<(Size, FailMode)>,
    /// Whether some size had a placement that failed only the N+1 check.
    has_n1_failure: bool,
}

/// A run of sizes that do not fit. Each has one step less of the `lacking` resource.
struct FailedSizes {
    largest: Instance,
    lacking: FailMode,
    /// The number of sizes after `largest`.
    n_smaller: i64,
}

/// Memory, disk space, vCPUs and spindles.
type Size = [i64; 4];

fn instance_size(instance: &Instance) -> Size {
    let spindles = instance.spindles().unwrap_or(-1);
    [instance.memory_mib, instance.disk_mib, instance.n_vcpus, spindles]
}

/// Allocates copies of `instance`, then ever smaller ones, up to `n_max` new instances in total.
///
/// Ganeti counts the instances of earlier tiers again in each tier, and so stops sooner.
pub fn fill_in_tiers(
    filler: &mut Filler<'_>,
    filled: FillResult,
    instance: &Instance,
    n_max: Option<usize>,
) -> FillResult {
    let mut best = filled;
    let mut next_size = Some(instance.clone());
    while let Some(instance) = next_size {
        let n_left = n_max.map(|n_max| n_max.saturating_sub(best.placed.len()));
        best = filler.fill(best, &instance, n_left);
        if n_max.is_some_and(|n_max| n_max <= best.placed.len()) {
            break;
        }
        next_size = SizeSearch::new(filler, &best).find_next_size(&instance, best.failures);
    }
    best
}

/// The failure reasons, most frequent first. On a tie, the later reason comes first.
fn reasons_by_frequency(failures: &FailCounts) -> impl Iterator<Item = FailMode> + use<> {
    let mut reasons: Vec<(FailMode, usize)> = failures.iter().collect();
    reasons.sort_by_key(|(_, n)| *n);
    reasons.into_iter().rev().map(|(reason, _)| reason)
}

impl<'a, 'b> SizeSearch<'a, 'b> {
    fn new(filler: &'a mut Filler<'b>, filled: &'a FillResult) -> Self {
        let cluster = &*filler.cluster;
        let options = filler.options;
        let is_redundant = !options.capacity_checks
            || is_redundant(cluster, &filled.layout, &filler.scope, options);
        let cache = BTreeMap::new();
        let dead_ends = BTreeSet::new();
        Self { filler, filled, is_redundant, cache, dead_ends, has_n1_failure: false }
    }

    /// Finds the next size that fits, given an `instance` that does not.
    ///
    /// Each step reduces the resource that causes the most failures. If that finds nothing, the
    /// search backtracks step by step and tries reducing a single resource from each size.
    fn find_next_size(
        &mut self,
        instance: &Instance,
        mut failures: FailCounts,
    ) -> Option<Instance> {
        let mut last = instance.clone();
        let mut runs =
            vec![FailedSizes { largest: last.clone(), lacking: FailMode::Mem, n_smaller: 0 }];
        while let Some((lacking, largest)) = reasons_by_frequency(&failures)
            .next()
            .and_then(|lacking| Some((lacking, shrink(&last, lacking, 1)?)))
        {
            let (fits, reasons) = self.try_step(&largest);
            if fits {
                return Some(largest);
            }
            let is_same = |failures: &_| reasons_by_frequency(failures).next() == Some(lacking);
            let n_smaller = self.n_skippable_steps(&largest, lacking, is_same);
            last = largest.clone();
            failures = reasons;
            if let Some(smallest) = shrink(&largest, lacking, n_smaller).filter(|_| n_smaller > 0) {
                (_, failures) = self.try_size(&smallest, false);
                last = smallest;
            }
            runs.push(FailedSizes { largest, lacking, n_smaller });
        }
        runs.iter().rev().find_map(|run| self.find_next_size_in_run(run))
    }

    /// Finds a size that fits by reducing a single resource of a size in `run`. If that fails for
    /// the smallest size, it also fails for the larger ones, unless N+1 was the obstacle.
    fn find_next_size_in_run(&mut self, run: &FailedSizes) -> Option<Instance> {
        for n_steps in (0..=run.n_smaller).rev() {
            let instance = match n_steps {
                0 => run.largest.clone(),
                _ => shrink(&run.largest, run.lacking, n_steps)?,
            };
            let (_, failures) = self.try_size(&instance, true);
            let mut smaller = reasons_by_frequency(&failures)
                .filter_map(|lacking| self.shrink_until_it_fits(&instance, lacking));
            if let Some(found) = smaller.next() {
                return Some(found);
            }
            if !self.has_n1_failure {
                break;
            }
        }
        None
    }

    fn shrink_until_it_fits(&mut self, instance: &Instance, lacking: FailMode) -> Option<Instance> {
        let mut instance = instance.clone();
        loop {
            // A fit ends the search, so an earlier visit to this size must have found nothing.
            if !self.dead_ends.insert((instance_size(&instance), lacking)) {
                return None;
            }
            let (fits, failures) = self.try_size(&instance, true);
            if fits {
                return Some(instance);
            }
            if failures.count(lacking) == 0 {
                return None;
            }
            let is_same = |failures: &FailCounts| failures.count(lacking) > 0;
            let n_steps = self.n_skippable_steps(&instance, lacking, is_same) + 1;
            instance = shrink(&instance, lacking, n_steps)?;
        }
    }

    /// The number of steps that only lead to sizes that fail in the same way.
    fn n_skippable_steps(
        &mut self,
        instance: &Instance,
        lacking: FailMode,
        is_same: impl Fn(&FailCounts) -> bool,
    ) -> i64 {
        let Some(class) = self.policy_class(instance, lacking) else { return 0 };
        let mut is_skippable = |n_steps: i64| {
            let Some(smaller) = shrink(instance, lacking, n_steps) else { return false };
            let (fits, failures) = self.try_size(&smaller, false);
            !fits && is_same(&failures) && self.policy_class(&smaller, lacking) == Some(class)
        };
        if !is_skippable(0) {
            return 0;
        }
        let mut n_steps = 0;
        let mut stride = 1;
        while is_skippable(n_steps + stride) {
            n_steps += stride;
            stride *= 2;
        }
        while stride > 1 {
            stride /= 2;
            if is_skippable(n_steps + stride) {
                n_steps += stride;
            }
        }
        n_steps
    }

    /// Counts the policy limits below the instance's amount of the `lacking` resource. The policies
    /// treat amounts with the same count alike. Spindles are too few to be worth skipping.
    fn policy_class(&self, instance: &Instance, lacking: FailMode) -> Option<usize> {
        let (values, field): (Vec<i64>, fn(&Spec) -> i64) = match lacking {
            FailMode::Mem => (vec![instance.memory_mib], |spec| spec.memory_mib),
            FailMode::Disk => {
                (instance.disks.iter().map(|disk| disk.size_mib).collect(), |spec| spec.disk_mib)
            }
            FailMode::Cpu => (vec![instance.n_vcpus], |spec| spec.n_cpus),
            _ => return None,
        };
        let groups = self.filler.cluster.description.groups.iter();
        let bounds = groups.flat_map(|group| &group.policy.bounds);
        let n_limits_below = |value: i64, Bounds { min, max }: &Bounds| {
            usize::from(value >= field(min)) + usize::from(value > field(max))
        };
        let counts = bounds
            .flat_map(|bounds| values.iter().map(move |value| n_limits_below(*value, bounds)));
        Some(counts.sum())
    }

    /// Tries a size as [`Filler::fill`] would, which checks N+1 only if the instance fits.
    fn try_step(&mut self, instance: &Instance) -> SizeResult {
        let (fits, failures) = self.try_size(instance, false);
        let is_final = instance.template.has_secondary() || (!fits && self.is_redundant);
        if is_final { (fits, failures) } else { self.try_size(instance, true) }
    }

    fn try_size(&mut self, instance: &Instance, capacity_checks: bool) -> SizeResult {
        let capacity_checks = capacity_checks && self.filler.options.capacity_checks;
        let tried =
            *self.cache.entry((instance_size(instance), capacity_checks)).or_insert_with(|| {
                let attempts = self.filler.attempt(self.filled, instance, capacity_checks);
                self.filler.cluster.remove_last_instance();
                (attempts.best.is_some(), attempts.failures)
            });
        self.has_n1_failure |= tried.1.count(FailMode::N1) > 0;
        tried
    }
}

#[cfg(test)]
mod tests;
