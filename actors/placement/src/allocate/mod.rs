//! Allocation of new instances.
//!
//! The allocator tries every node, or every pair of nodes, and picks the placement with the lowest
//! score. With capacity checks, the cluster must also stay N+1 redundant ([`crate::redundancy`]).

mod attempts;
mod dedicated;
mod error;
mod groups;
mod pairs;
mod secondary;
mod singles;

pub use attempts::{Attempts, FailCounts, Metric, Solution};
pub use dedicated::{LostAllocations, is_dedicated};
pub use error::{AllocateError, MissingNetwork};
pub use groups::{Allocation, AllocationRequest};
pub use secondary::allocate_secondary;

use crate::cluster::{Cluster, Layout};
use crate::description::AllocPolicy;
use crate::index::{GroupIdx, InstanceIdx, NodeIdx};
use crate::redundancy::RedundancyCheck;
use crate::score::Balance;

/// Allocation options. The defaults are those of Ganeti's htools.
#[derive(Clone, Debug, PartialEq)]
pub struct AllocateOptions {
    /// Whether to ignore soft limits, such as policy ratios and exclusion tags.
    pub ignore_soft_errors: bool,
    /// Whether the cluster must still tolerate the failure of any node after the allocation.
    pub capacity_checks: bool,
    /// Groups that are exempt from the capacity checks.
    pub unchecked_groups: Vec<GroupIdx>,
    /// If set, only the nodes with these full names are used.
    pub restrict_to: Option<Vec<String>>,
    /// Whether the capacity checks skip nodes that are already offline.
    pub accept_existing: bool,
}

impl Default for AllocateOptions {
    fn default() -> Self {
        Self {
            ignore_soft_errors: false,
            capacity_checks: true,
            unchecked_groups: Vec::new(),
            restrict_to: None,
            accept_existing: false,
        }
    }
}

/// The candidate nodes for an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Targets {
    /// Candidate primary nodes for an instance that needs one node.
    Nodes(Vec<NodeIdx>),
    /// Candidate primary and secondary nodes. Both nodes of a pair must be in the same group.
    Pairs(Vec<NodeIdx>, Vec<NodeIdx>),
}

impl Targets {
    /// Selects the `nodes` that are online and allowed by `options`. `allocable_only` also excludes
    /// the nodes of unallocable groups.
    #[must_use]
    pub fn select(
        cluster: &Cluster,
        nodes: &[NodeIdx],
        options: &AllocateOptions,
        n_nodes: usize,
        allocable_only: bool,
    ) -> Self {
        let is_allowed = |&node: &NodeIdx| {
            let description = &cluster.description;
            let capacity = cluster.capacity(node);
            let name = &description.node(node).name;
            let group = &description.groups[capacity.group.index()];
            !capacity.is_offline
                && (!allocable_only || group.alloc_policy != AllocPolicy::Unallocable)
                && options.restrict_to.as_ref().is_none_or(|names| names.contains(name))
        };
        let nodes: Vec<NodeIdx> = nodes.iter().copied().filter(is_allowed).collect();
        match n_nodes {
            1 => Self::Nodes(nodes),
            _ => Self::Pairs(nodes.clone(), nodes),
        }
    }

    /// Returns the error to report if there is no node or pair to try.
    #[must_use]
    pub fn empty_error(&self, cluster: &Cluster) -> Option<AllocateError> {
        let group = |node: NodeIdx| cluster.capacity(node).group;
        match self {
            Self::Nodes(nodes) => nodes.is_empty().then_some(AllocateError::NoOnlineNodes),
            Self::Pairs(primaries, secondaries) => {
                let has_partner = |&primary: &NodeIdx| {
                    secondaries.iter().any(|&secondary| {
                        primary != secondary && group(primary) == group(secondary)
                    })
                };
                (!primaries.iter().any(has_partner)).then_some(AllocateError::TooFewOnlineNodes)
            }
        }
    }
}

/// Finds the best placement for one instance at a time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allocator<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) layout: &'a Layout,
    pub(crate) options: &'a AllocateOptions,
    /// The nodes that are scored and checked for N+1 redundancy.
    pub(crate) scope: &'a [NodeIdx],
}

impl Allocator<'_> {
    /// Tries all targets for an instance that has no placement yet.
    pub(crate) fn attempt(&self, instance: InstanceIdx, targets: &Targets) -> Attempts<f64> {
        let balance = Balance::new(self.cluster, self.layout, self.scope);
        match targets {
            Targets::Nodes(nodes) => self.attempt_single_nodes(&balance, instance, nodes),
            Targets::Pairs(primaries, secondaries) => {
                self.attempt_pairs(&balance, instance, primaries, secondaries)
            }
        }
    }

    fn redundancy_check(&self) -> Option<RedundancyCheck<'_>> {
        self.options.capacity_checks.then(|| {
            let Self { cluster, layout, options, scope } = *self;
            RedundancyCheck::new(cluster, layout, scope, options)
        })
    }
}
