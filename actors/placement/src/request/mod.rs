//! The iallocator protocol: a request that describes the whole cluster, and its response.

mod answer;
mod cluster;
mod read;
mod run;

pub use answer::{Answer, AnswerResult, Job, Opcode, moves_to_opcodes};
pub use read::read;
pub use run::run;

use crate::description::{Description, Instance};
use crate::evacuate::EvacuateMode;
use crate::index::{GroupIdx, InstanceIdx, NodeIdx};

/// An instance to allocate.
#[derive(Clone, Debug, PartialEq)]
pub struct NewInstance {
    /// The instance's specification. Its `primary` and `secondary` are placeholders.
    pub instance: Instance,
    /// The number of nodes that the instance needs: 1, or 2 for DRBD.
    pub n_nodes: usize,
    /// The name or UUID of the required group. `None` allows any group.
    pub group: Option<String>,
    /// If set, only these nodes may be used.
    pub restrict_to: Option<Vec<String>>,
}

/// An iallocator request.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// Find nodes for a new instance.
    Allocate(Box<NewInstance>),
    /// Find nodes for several new instances.
    MultiAllocate(Vec<NewInstance>),
    /// Find a secondary node for an instance that has none.
    AllocateSecondary(InstanceIdx),
    /// Find a new secondary node, or a new primary node for an instance on shared storage.
    Relocate {
        /// The instance to relocate.
        instance: InstanceIdx,
        /// The number of nodes to find. Only 1 is supported.
        n_nodes: i64,
        /// The nodes to leave.
        from: Vec<NodeIdx>,
    },
    /// Move instances to other nodes of their group.
    NodeEvacuate {
        /// The instances to move.
        instances: Vec<InstanceIdx>,
        /// Which of their nodes they must leave.
        mode: EvacuateMode,
    },
    /// Move instances to another group.
    ChangeGroup {
        /// The instances to move.
        instances: Vec<InstanceIdx>,
        /// The allowed target groups. Empty means any other group.
        groups: Vec<GroupIdx>,
    },
}

/// The complete input of an iallocator.
#[derive(Clone, Debug, PartialEq)]
pub struct AllocatorInput {
    /// The state of the cluster.
    pub description: Description,
    /// What the allocator is asked to do.
    pub request: Request,
}
