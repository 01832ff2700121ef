//! The optimal score that `hbal` reports.

use super::metrics::RESERVED_TOTAL_WEIGHT;
use crate::cluster::{Cluster, Layout, to_f64};
use crate::index::NodeIdx;

/// The part of the score that N+1 memory reserves make unavoidable, as `hbal` computes it.
///
/// This is a valid lower bound, but too low by roughly a factor of the number of nodes.
#[must_use]
pub fn unavoidable_n1_score(cluster: &Cluster, layout: &Layout, nodes: &[NodeIdx]) -> f64 {
    let memories = || nodes.iter().map(|&node| cluster.capacity(node).total_memory_mib);
    let total = memories().fold(0.0, |sum, memory| sum + memory);
    let without_largest = total - memories().fold(f64::NEG_INFINITY, f64::max);
    if nodes.len() < 2 || without_largest <= 0.0 {
        return 0.0;
    }
    let peer_memory: i64 = nodes.iter().map(|&node| layout.total_peer_memory_mib(node)).sum();
    let peer_memory = to_f64(peer_memory);
    RESERVED_TOTAL_WEIGHT * (peer_memory / without_largest - peer_memory / total)
}
