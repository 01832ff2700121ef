//! Where a new instance should be.
//!
//! All nodes, or pairs of nodes, are tried, and the one after which the score is lowest is taken.
//! With capacity checks it has to leave the cluster able to lose any node ([`crate::redundancy`]).

mod attempts;
mod dedicated;
mod error;
mod groups;
mod pairs;
mod secondary;
mod singles;

pub use attempts::{Attempts, FailCounts, Found, Metric};
pub use dedicated::{LostAllocations, is_dedicated};
pub use error::{AllocateError, MissingNetwork};
pub use groups::{Allocated, Wanted};
pub use secondary::allocate_secondary;

use crate::cluster::{Cluster, Layout};
use crate::description::AllocPolicy;
use crate::index::{GroupIdx, InstanceIdx, NodeIdx};
use crate::redundancy::Redundancy;
use crate::score::Balance;

/// How to allocate. The default is that of Ganeti's tools.
#[derive(Clone, Debug, PartialEq)]
pub struct AllocateOptions {
    /// Whether to do what should not be, if it can be.
    pub ignore_soft_errors: bool,
    /// Whether the cluster has to be able to lose any node afterwards.
    pub capacity_checks: bool,
    /// Groups for which that does not count.
    pub unchecked_groups: Vec<GroupIdx>,
    /// Only these nodes, by their full names.
    pub restrict_to: Option<Vec<String>>,
    /// Whether nodes that are offline need not be spared.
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

/// Where an instance may go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Targets {
    /// To one of these nodes.
    Nodes(Vec<NodeIdx>),
    /// To one of the first nodes, with a copy on one of the second ones of the same group.
    Pairs(Vec<NodeIdx>, Vec<NodeIdx>),
}

impl Targets {
    /// Those of some nodes that are online and allowed. `allocable_only` leaves groups out that
    /// take no new instances.
    #[must_use]
    pub fn among(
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
            let group = &description.groups[capacity.group.at()];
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

    /// Why there is nothing to be tried, if so.
    #[must_use]
    pub fn lack(&self, cluster: &Cluster) -> Option<AllocateError> {
        let group = |node: NodeIdx| cluster.capacity(node).group;
        match self {
            Self::Nodes(nodes) => nodes.is_empty().then_some(AllocateError::NoOnlineNodes),
            Self::Pairs(primaries, secondaries) => {
                let has_other =
                    |&a: &NodeIdx| secondaries.iter().any(|&b| a != b && group(a) == group(b));
                (!primaries.iter().any(has_other)).then_some(AllocateError::TooFewOnlineNodes)
            }
        }
    }
}

/// Tries places for one instance after the other.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allocator<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) layout: &'a Layout,
    pub(crate) options: &'a AllocateOptions,
    /// The nodes whose score counts, and that may be lost.
    pub(crate) scope: &'a [NodeIdx],
}

impl Allocator<'_> {
    /// Tries all targets for an instance that is nowhere yet.
    pub(crate) fn attempt(&self, instance: InstanceIdx, targets: &Targets) -> Attempts<f64> {
        let balance = Balance::new(self.cluster, self.layout, self.scope);
        match targets {
            Targets::Nodes(nodes) => self.singles(&balance, instance, nodes),
            Targets::Pairs(primaries, secondaries) => {
                self.pairs(&balance, instance, primaries, secondaries)
            }
        }
    }

    fn redundancy(&self) -> Option<Redundancy<'_>> {
        self.options.capacity_checks.then(|| {
            let Self { cluster, layout, options, scope } = *self;
            Redundancy::new(cluster, layout, scope, options)
        })
    }
}
