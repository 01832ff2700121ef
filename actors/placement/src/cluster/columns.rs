//! Constant-time lookup of the memory that each node reserves for one primary node.

use super::{Cluster, Layout};
use crate::index::NodeIdx;

/// Reserved memory in MiB, indexed by node. Most entries are zero.
#[derive(Clone, Debug, Default)]
pub(crate) struct Column {
    values: Vec<i64>,
    set: Vec<NodeIdx>,
}

impl Column {
    pub(crate) fn new(n_nodes: usize) -> Self {
        Self { values: vec![0; n_nodes], set: Vec::new() }
    }

    pub(crate) fn of(&self, node: NodeIdx) -> i64 {
        self.values[node.at()]
    }

    fn clear(&mut self) {
        for node in self.set.drain(..) {
            self.values[node.at()] = 0;
        }
    }

    fn add(&mut self, node: NodeIdx, memory: i64) {
        self.values[node.at()] += memory;
        self.set.push(node);
    }

    /// Fills in the memory that each node reserves for the instances of `node`.
    pub(crate) fn fill_kept_for(&mut self, cluster: &Cluster, layout: &Layout, node: NodeIdx) {
        self.clear();
        for instance in layout.primaries(node) {
            if let Some(secondary) = layout.place(instance).secondary {
                self.add(secondary, cluster.demand(instance).kept_memory_mib);
            }
        }
    }
}
