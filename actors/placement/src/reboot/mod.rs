//! Which nodes can be rebooted at the same time (`hroller`).
//!
//! Two nodes cannot if one has the copy of an instance that runs on the other; and, unless all
//! guests are stopped, if guests of both would migrate to the same node. That is a graph, and a
//! group is what has one colour in it. Groups are then cut where instances that have no copy would
//! not fit elsewhere.

mod clear;
mod colours;
mod graph;
mod groups;

pub use colours::Colouring;
pub use graph::{Graph, reboot_graph};
pub use groups::{Leave, RebootGroup, RebootGroups, Singles, Stuck, reboot_groups};

#[cfg(test)]
mod tests;
