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
    pub(super) is_selected: Vec<bool>,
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
        NodeIdx::new(self.first.index() + vertex)
    }

    pub(super) fn vertex(&self, node: NodeIdx) -> Option<usize> {
        node.index().checked_sub(self.first.index()).filter(|&vertex| vertex < self.len())
    }

    /// Whether a node was selected for the reboot.
    pub(super) fn has_selected(&self, node: NodeIdx) -> bool {
        self.vertex(node).is_some_and(|vertex| self.is_selected[vertex])
    }
}

/// Builds the conflict graph of `nodes`, which must be in index order. Returns `None` if there are
/// no nodes. With `guests_stop`, guests are shut down instead of migrated.
#[must_use]
pub fn build_reboot_graph(
    cluster: &Cluster,
    layout: &Layout,
    nodes: &[NodeIdx],
    guests_stop: bool,
) -> Option<Graph> {
    let &first = nodes.first()?;
    let last = nodes.last()?;
    let mut is_included = vec![false; layout.loads.len()];
    for node in nodes {
        is_included[node.index()] = true;
    }
    let mut neighbours = vec![Vec::new(); last.index() - first.index() + 1];
    let mut connect = |from: NodeIdx, to: NodeIdx| {
        if is_included[from.index()] && is_included[to.index()] {
            neighbours[from.index() - first.index()].push(to.index() - first.index());
        }
    };
    for instance in cluster.instances() {
        let placement = layout.placement(instance);
        if let Some(secondary) = placement.secondary
            && cluster.demand(instance).has_secondary
        {
            connect(placement.primary, secondary);
            connect(secondary, placement.primary);
        }
    }
    let is_selected = is_included[first.index()..=last.index()].to_vec();
    let mut graph = Graph { first, neighbours, is_selected };
    if !guests_stop {
        // Scratch space that marks the neighbours of one vertex at a time.
        let mut is_neighbour = vec![false; graph.len()];
        for node in cluster.nodes() {
            let primaries =
                layout.secondaries(node).map(|instance| layout.placement(instance).primary);
            let mut primaries: Vec<NodeIdx> =
                primaries.filter(|primary| is_included[primary.index()]).collect();
            primaries.sort_unstable();
            primaries.dedup();
            graph.connect_all(&primaries, &mut is_neighbour);
        }
    }
    Some(graph)
}

impl Graph {
    /// Adds the missing edges between all of `nodes`, including an edge from each to itself.
    fn connect_all(&mut self, nodes: &[NodeIdx], is_neighbour: &mut [bool]) {
        let vertices = || nodes.iter().map(|node| node.index() - self.first.index());
        for from in vertices() {
            let neighbours = &mut self.neighbours[from];
            for &to in neighbours.iter() {
                is_neighbour[to] = true;
            }
            neighbours.extend(vertices().filter(|&to| !is_neighbour[to]));
            for &to in neighbours.iter() {
                is_neighbour[to] = false;
            }
        }
    }
}
