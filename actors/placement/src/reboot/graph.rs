//! Nodes that cannot be rebooted together.

use crate::cluster::{Cluster, Layout};
use crate::index::NodeIdx;

/// Nodes with edges between those that are in each other's way.
///
/// An edge is there as often as there are instances for it, and a node may have one to itself:
/// Ganeti colours nodes in the order of their edges, all counted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Graph {
    /// The first node. All up to the last one are in the graph, those that do not matter without
    /// edges.
    pub(super) first: NodeIdx,
    pub(super) neighbours: Vec<Vec<usize>>,
    /// Which of them matter.
    pub(super) is_chosen: Vec<bool>,
}

impl Graph {
    /// How many nodes it has.
    #[must_use]
    pub fn len(&self) -> usize {
        self.neighbours.len()
    }

    /// Whether it has none.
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

    /// Whether a node is one of those that were asked for.
    pub(super) fn has_chosen(&self, node: NodeIdx) -> bool {
        self.vertex(node).is_some_and(|vertex| self.is_chosen[vertex])
    }
}

/// The graph of some nodes, in their order; nothing without nodes. If all guests are stopped for
/// it, none of them has to go anywhere.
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
        // Which vertices are neighbours of the one at hand; it is cleared after each.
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
    /// Connects all of these with each other and themselves, where they are not yet.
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
