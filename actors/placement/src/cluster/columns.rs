//! Constant-time lookup of the memory that each node reserves for one primary node.

use super::{Cluster, Layout};
use crate::index::NodeIdx;

/// Reserved memory in MiB, indexed by node. Most entries are zero.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerMemoryColumn {
    values: Vec<i64>,
    nonzero: Vec<NodeIdx>,
}

impl PeerMemoryColumn {
    pub(crate) fn new(n_nodes: usize) -> Self {
        Self { values: vec![0; n_nodes], nonzero: Vec::new() }
    }

    pub(crate) fn get(&self, node: NodeIdx) -> i64 {
        self.values[node.index()]
    }

    fn clear(&mut self) {
        for node in self.nonzero.drain(..) {
            self.values[node.index()] = 0;
        }
    }

    fn add(&mut self, node: NodeIdx, memory: i64) {
        self.values[node.index()] += memory;
        self.nonzero.push(node);
    }

    /// Fills in the memory that each node reserves for the instances of `node`.
    pub(crate) fn fill_for(&mut self, cluster: &Cluster, layout: &Layout, node: NodeIdx) {
        self.clear();
        for instance in layout.primaries(node) {
            if let Some(secondary) = layout.placement(instance).secondary {
                self.add(secondary, cluster.demand(instance).failover_memory_mib);
            }
        }
    }
}
