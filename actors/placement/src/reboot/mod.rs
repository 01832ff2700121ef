//! Rolling reboots: which nodes can be rebooted at the same time (`hroller`).
//!
//! Two nodes conflict if they are the primary and the secondary of an instance. Unless all guests
//! are stopped, they also conflict if guests from both would migrate to the same node. The
//! conflicts form a graph, and each colour of that graph is a reboot group. A group is split
//! further if its non-redundant instances do not fit on the other nodes.

mod colours;
mod emptying;
mod graph;
mod groups;

pub use colours::Colouring;
pub use graph::{Graph, build_reboot_graph};
pub use groups::{
    EvacuationScope, NonRedundantMoves, RebootGroup, RebootGroups, RebootGroupsError,
    find_reboot_groups,
};

#[cfg(test)]
mod tests;
