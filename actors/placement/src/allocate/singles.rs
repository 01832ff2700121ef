//! Allocation of instances that need one node.

use super::Allocator;
use super::attempts::{Attempts, Solution, choose_best};
use crate::cluster::Placement;
use crate::index::{InstanceIdx, NodeIdx};
use crate::score::{Balance, Moments, ScoreEstimator};

impl Allocator<'_> {
    pub(super) fn attempt_single_nodes(
        &self,
        balance: &Balance,
        instance: InstanceIdx,
        nodes: &[NodeIdx],
    ) -> Attempts<f64> {
        let Self { cluster, layout, options, .. } = *self;
        let moments = Moments::new(balance);
        let estimator = ScoreEstimator::new(balance, &moments);
        let mut attempts = Attempts::default();
        let mut candidates = Vec::new();
        for &node in nodes {
            let placement = Placement { primary: node, secondary: None };
            let change = cluster.check_policy(instance, node).and_then(|()| {
                layout.admit(cluster, instance, placement, options.ignore_soft_errors)
            });
            match change {
                Ok(change) => {
                    candidates.push((estimator.score_after(cluster, layout, &change), change));
                }
                Err(reason) => attempts.failures.add(reason, 1),
            }
        }
        let score_exactly = |change| {
            let metric = balance.clone().score_after(cluster, layout, &change);
            Solution { change, metric }
        };
        let mut redundancy = self.redundancy_check();
        attempts.merge(choose_best(&candidates, score_exactly, |change| {
            redundancy.as_mut().is_none_or(|redundancy| redundancy.holds_after(change))
        }));
        attempts
    }
}
