//! The master candidate pool: its target size, and which nodes to promote.
//!
//! Logical units that change nodes call these pure functions. [`super::membership`] turns the
//! resulting flags into Raft membership.

use std::collections::BTreeSet;
use std::sync::Arc;

use gantry_model::config::{Node, NodeRole};
use gantry_model::ids::NodeUuid;

use crate::state::ClusterState;

/// The current and the desired number of master candidates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolStatus {
    /// How many candidates there are.
    pub current: usize,
    /// The configured pool size, or the number of eligible nodes if that is lower.
    pub desired: usize,
}

impl ClusterState {
    /// The status of the pool if the nodes in `except` are left out.
    #[must_use]
    pub fn pool_status_without(&self, except: &BTreeSet<NodeUuid>) -> PoolStatus {
        let others = || self.nodes.values().filter(|node| !except.contains(&node.uuid));
        let n_eligible = others().filter(|node| node.may_be_candidate()).count();
        let current = others().filter(|node| node.role() == NodeRole::Candidate).count();
        PoolStatus { current, desired: n_eligible.min(self.pool_size()) }
    }

    /// Whether there are fewer candidates than the configured pool size.
    #[must_use]
    pub fn pool_needs_candidate(&self) -> bool {
        self.pool_status_without(&BTreeSet::new()).current < self.pool_size()
    }

    /// The nodes to promote, in name order, so that the pool reaches `size` without the nodes in
    /// `except`. No node is ever demoted.
    #[must_use]
    pub fn select_promotions(&self, size: u32, except: &BTreeSet<NodeUuid>) -> Vec<Arc<Node>> {
        let n_remaining = self.pool_status_without(except).current;
        let by_name = self.node_names.values().filter_map(|node| self.nodes.get(node));
        let is_eligible = |node: &&Arc<Node>| {
            node.may_be_candidate() && !node.master_candidate && !except.contains(&node.uuid)
        };
        let n_missing = usize::try_from(size).unwrap_or(usize::MAX).saturating_sub(n_remaining);
        by_name.filter(is_eligible).take(n_missing).cloned().collect()
    }

    /// The configured number of candidates.
    fn pool_size(&self) -> usize {
        let size = self.cluster.as_ref().map_or(0, |cluster| cluster.candidate_pool_size);
        usize::try_from(size).unwrap_or(usize::MAX)
    }
}
