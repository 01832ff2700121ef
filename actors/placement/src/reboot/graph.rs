//! The conflict graph of nodes that cannot be rebooted together.

use crate::cluster::{Cluster, Layout};
use crate::index::NodeIdx;

/// A graph with an edge between nodes that must not be rebooted at the same time.
///
/// There is one edge per instance, so edges can repeat, and a node can have an edge to itself. They
/// all count toward the degree, by which Ganeti orders the nodes for colouring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Graph {
    /// The node of vertex 0. The vertices cover a contiguous range of nodes; nodes that were not
    /// selected have no edges.
    pub(super) first: NodeIdx,
    pub(super) neighbours: Vec<Vec<usize>>,
    /// For each vertex, whether its node was selected for the reboot.
    pub(super) is_chosen: Vec<bool>,
}

impl Graph {
    /// The number of vertices.
    #[must_use]
    pub fn len(&self) -> usize {
        self.neighbours.len()
    }

    /// Whether the graph has no vertices.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.neighbours.is_empty()
    }

    pub(super) fn node(&self, vertex: usize) -> NodeIdx {
        NodeIdx::of(self.first.at() + vertex)
    }

    pub(super) fn vertex(&self, node: NodeIdx) -> Option<usize> {
        node.at().checked_sub(self.first.at()).filter(|&vertex| vertex < self.len())
    }

    /// Whether a node was selected for the reboot.
    pub(super) fn has_chosen(&self, node: NodeIdx) -> bool {
        self.vertex(node).is_some_and(|vertex| self.is_chosen[vertex])
    }
}

/// Builds the conflict graph of `nodes`, which must be in index order. Returns `None` if there are
/// no nodes. With `guests_stop`, guests are shut down instead of migrated.
#[must_use]
pub fn reboot_graph(
    cluster: &Cluster,
    layout: &Layout,
    nodes: &[NodeIdx],
    guests_stop: bool,
) -> Option<Graph> {
    let &first = nodes.first()?;
    let last = nodes.last()?;
    let mut is_in = vec![false; layout.loads.len()];
    nodes.iter().for_each(|node| is_in[node.at()] = true);
    let mut neighbours = vec![Vec::new(); last.at() - first.at() + 1];
    let mut connect = |a: NodeIdx, b: NodeIdx| {
        if is_in[a.at()] && is_in[b.at()] {
            neighbours[a.at() - first.at()].push(b.at() - first.at());
        }
    };
    for instance in cluster.instances() {
        let place = layout.place(instance);
        if let Some(secondary) = place.secondary
            && cluster.demand(instance).has_secondary
        {
            connect(place.primary, secondary);
            connect(secondary, place.primary);
        }
    }
    let is_chosen = is_in[first.at()..=last.at()].to_vec();
    let mut graph = Graph { first, neighbours, is_chosen };
    if !guests_stop {
        // Scratch space that marks the neighbours of one vertex at a time.
        let mut is_near = vec![false; graph.len()];
        for node in cluster.nodes() {
            let primaries = layout.secondaries(node).map(|i| layout.place(i).primary);
            let mut primaries: Vec<NodeIdx> =
                primaries.filter(|primary| is_in[primary.at()]).collect();
            primaries.sort_unstable();
            primaries.dedup();
            graph.join_all(&primaries, &mut is_near);
        }
    }
    Some(graph)
}

impl Graph {
    /// Adds the missing edges between all of `nodes`, including an edge from each to itself.
    fn join_all(&mut self, nodes: &[NodeIdx], is_near: &mut [bool]) {
        let vertices = || nodes.iter().map(|node| node.at() - self.first.at());
        for a in vertices() {
            let neighbours = &mut self.neighbours[a];
            neighbours.iter().for_each(|&b| is_near[b] = true);
            neighbours.extend(vertices().filter(|&b| !is_near[b]));
            neighbours.iter().for_each(|&b| is_near[b] = false);
        }
    }
}
