//! The memory that a node reserves for the failure of each peer.

use crate::index::NodeIdx;

/// The memory in MiB of a node's secondary instances, summed per primary node, largest first. A
/// list is enough for the few entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerMemory(Vec<(NodeIdx, i64)>);

impl PeerMemory {
    /// The memory reserved for one peer.
    pub(crate) fn get(&self, node: NodeIdx) -> i64 {
        self.0.iter().find(|(peer, _)| *peer == node).map_or(0, |(_, memory)| *memory)
    }

    /// The largest amount reserved for any peer.
    pub(crate) fn highest(&self) -> i64 {
        self.0.first().map_or(0, |(_, memory)| *memory)
    }

    /// The largest amount if `memory` were reserved for `node`.
    pub(crate) fn highest_with(&self, node: NodeIdx, memory: i64) -> i64 {
        let others =
            self.0.iter().find(|(peer, _)| *peer != node).map_or(0, |(_, largest)| *largest);
        others.max(memory)
    }

    /// The sum over all peers.
    pub(crate) fn total(&self) -> i64 {
        self.0.iter().map(|(_, memory)| memory).sum()
    }

    /// Sets the memory reserved for one peer.
    pub(crate) fn set(&mut self, node: NodeIdx, memory: i64) {
        self.remove(node);
        let index = self.0.iter().position(|(_, other)| *other <= memory).unwrap_or(self.0.len());
        self.0.insert(index, (node, memory));
    }

    pub(crate) fn remove(&mut self, node: NodeIdx) {
        self.0.retain(|(peer, _)| *peer != node);
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeIdx, i64)> + '_ {
        self.0.iter().copied()
    }
}
