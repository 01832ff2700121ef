//! Nodes and their groups: Raft membership, fencing records and memory.

pub(crate) mod fencing;
pub(super) mod groups;
pub(super) mod membership;
pub mod memory;
mod pci;
pub(super) mod pool;
