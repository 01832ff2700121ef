//! Checks that the groups for generated clusters and graphs are valid.

use fastrand::Rng;

use super::colours::compute_colourings;
use super::*;
use crate::cluster::{Cluster, Layout, N1Rules, PrepareOptions};
use crate::index::NodeIdx;
use crate::test_clusters::{TestCluster, random_cluster};
use crate::text::{DuplicateNames, read};

/// A graph with `n` vertices and an edge wherever `has_edge` returns true.
fn graph(n: usize, mut has_edge: impl FnMut(usize, usize) -> bool) -> Graph {
    let mut neighbours = vec![Vec::new(); n];
    for a in 0..n {
        for b in (0..a).filter(|&b| has_edge(a, b)) {
            neighbours[a].push(b);
            neighbours[b].push(a);
        }
    }
    Graph { first: NodeIdx(0), neighbours, is_selected: vec![true; n] }
}

#[track_caller]
fn assert_all_neighbours_differ(graph: &Graph, colouring: &Colouring) {
    let mut colours = vec![None; graph.len()];
    for (colour, vertices) in colouring.groups.iter().enumerate() {
        for &vertex in vertices {
            assert_eq!(colours[vertex].replace(colour), None, "{vertex} has two colours");
        }
    }
    for (vertex, neighbours) in graph.neighbours.iter().enumerate() {
        assert!(colours[vertex].is_some(), "{vertex} has no colour");
        assert!(neighbours.iter().all(|&other| colours[other] != colours[vertex]), "{vertex}");
    }
}

#[test]
fn each_heuristic_gives_neighbours_different_colours() {
    for seed in 0..150 {
        let mut rng = Rng::with_seed(seed);
        let n_vertices = rng.usize(1..60);
        let density = rng.f64();
        let graph = graph(n_vertices, |_, _| rng.f64() < density);
        for colouring in compute_colourings(&graph) {
            assert_all_neighbours_differ(&graph, &colouring);
        }
    }
}

/// Whether two nodes can be rebooted together, computed directly from the instances.
fn can_reboot_together(
    sample: &TestCluster,
    first: NodeIdx,
    second: NodeIdx,
    guests_stop: bool,
) -> bool {
    let mirrored = || {
        let demands =
            sample.cluster.instances().map(|instance| (sample.cluster.demand(instance), instance));
        demands.filter(|(demand, _)| demand.has_secondary)
    };
    let placement_of = |instance| sample.layout.placement(instance);
    let has_both =
        |(_, instance)| placement_of(instance).nodes().all(|node| node == first || node == second);
    let guests_go_to = |from| {
        let guests = mirrored().filter(|(demand, _)| !demand.is_forthcoming);
        guests
            .map(|(_, instance)| placement_of(instance))
            .filter(move |placement| placement.primary == from)
            .map(|placement| placement.secondary)
    };
    !mirrored().any(has_both)
        && (guests_stop
            || guests_go_to(first).all(|node| guests_go_to(second).all(|other| other != node)))
}

// covers: C286
#[test]
fn nodes_in_one_group_do_not_conflict() {
    for seed in 0..60 {
        let sample = random_cluster(seed);
        let guests_stop = seed % 2 == 0;
        let online = |node: &NodeIdx| !sample.cluster.capacity(*node).is_offline;
        let nodes: Vec<NodeIdx> = sample.nodes.iter().copied().filter(online).collect();
        let graph = build_reboot_graph(&sample.cluster, &sample.layout, &nodes, guests_stop)
            .expect("nodes");
        let non_redundant =
            [NonRedundantMoves::None, NonRedundantMoves::All, NonRedundantMoves::Shared]
                [seed as usize % 3];
        let scope = EvacuationScope { non_redundant, secondaries: false };
        let result = find_reboot_groups(&sample.cluster, &sample.layout, &graph, scope);
        let Ok(RebootGroups { groups, .. }) = result else { continue };
        let mut grouped: Vec<NodeIdx> =
            groups.iter().flat_map(|group| group.nodes.clone()).collect();
        grouped.sort_unstable();
        assert_eq!(grouped, nodes, "seed {seed}");
        for group in groups {
            for (instance, _) in &group.moves {
                let mut old_nodes = sample.layout.placement(*instance).nodes();
                assert!(
                    old_nodes.any(|node| group.nodes.contains(&node)),
                    "seed {seed}: {instance:?}"
                );
            }
            for (index, &a) in group.nodes.iter().enumerate() {
                for &b in &group.nodes[..index] {
                    assert!(
                        can_reboot_together(&sample, a, b, guests_stop),
                        "seed {seed}: {a:?} {b:?}"
                    );
                }
            }
        }
    }
}

fn parse_cluster(text: &str) -> (Cluster, Layout) {
    let description = read(text, DuplicateNames::Reject).expect("well-formed");
    let cluster = Cluster::new(description, &PrepareOptions::default()).expect("nothing unknown");
    let layout = Layout::from_description(&cluster, N1Rules::default());
    (cluster, layout)
}

/// A DRBD instance of 6 GB with its replica on the second node, and a plain instance of 5 GB. The
/// second node has enough memory for only one of them.
const CROWDED: &str = "\
default|g|preferred||

a|20480|0|9480|1000000|900000|16|N|g|4||N|0|0|1.0
b|10240|0|10240|1000000|900000|16|N|g|4||N|0|0|1.0
c|10240|0|10240|1000000|900000|16|N|g|4||N|0|0|1.0

mirrored|6000|10000|1|running|Y|a|b|drbd||1|-
single|5000|10000|1|running|Y|a||plain||1|-


";

// covers: C286
#[test]
fn emptying_a_node_leaves_memory_for_the_failover_of_its_guests() {
    let (cluster, layout) = parse_cluster(CROWDED);
    let nodes: Vec<NodeIdx> = cluster.nodes().collect();
    let graph = build_reboot_graph(&cluster, &layout, &nodes, false).expect("nodes");
    let scope = EvacuationScope { secondaries: true, ..EvacuationScope::default() };
    let result = find_reboot_groups(&cluster, &layout, &graph, scope).expect("all instances fit");
    let first = result.groups.iter().find(|group| group.nodes.contains(&nodes[0])).expect("a");
    let goes_to = |instance: usize| {
        let is_instance = |(moved, _): &&(crate::index::InstanceIdx, _)| moved.index() == instance;
        first
            .moves
            .iter()
            .find(is_instance)
            .map(|(_, placement)| (placement.primary, placement.secondary))
    };
    assert_eq!(goes_to(0), Some((nodes[1], Some(nodes[2]))), "the replica leaves the node too");
    assert_eq!(goes_to(1), Some((nodes[2], None)), "the second node needs its memory");
}

/// The DRBD instance can fail over to its secondary node only after the other instance has left it.
const BLOCKED_SECONDARY: &str = "\
default|g|preferred||

a|10240|0|4240|1000000|900000|16|N|g|4||N|0|0|1.0
b|10240|0|2240|1000000|900000|16|N|g|4||N|0|0|1.0
c|10240|0|10240|1000000|900000|16|N|g|4||N|0|0|1.0
d|10240|0|10240|1000000|900000|16|N|g|4||N|0|0|1.0

mirrored|6000|10000|1|running|Y|a|b|drbd||1|-
single|8000|10000|1|running|Y|b||plain||1|-



";

// covers: C286
#[test]
fn unselected_nodes_are_emptied_if_that_frees_capacity() {
    let (cluster, layout) = parse_cluster(BLOCKED_SECONDARY);
    let selected: Vec<NodeIdx> = [0, 2].map(NodeIdx).to_vec();
    let graph = build_reboot_graph(&cluster, &layout, &selected, false).expect("nodes");
    let scope = EvacuationScope { secondaries: true, ..EvacuationScope::default() };
    let result = find_reboot_groups(&cluster, &layout, &graph, scope).expect("as in Ganeti");
    let nodes: Vec<NodeIdx> = result.groups.into_iter().flat_map(|group| group.nodes).collect();
    assert_eq!(nodes, selected);
}

/// After the first node is emptied, the second node can take the third node's small instances but
/// not its large one.
const TOO_LARGE: &str = "\
default|g|preferred||

a|10240|0|5240|1000000|900000|16|N|g|4||N|0|0|1.0
b|8000|0|8000|1000000|1000000|16|N|g|4||N|0|0|1.0
c|7100|0|100|1000000|900000|16|N|g|4||N|0|0|1.0

first|5000|10000|1|running|Y|a||plain||1|-
small|500|10000|1|running|Y|c||plain||1|-
large|6000|10000|1|running|Y|c||plain||1|-
tiny|500|10000|1|running|Y|c||plain||1|-



";

// covers: C286
#[test]
fn nothing_leaves_a_node_that_cannot_be_emptied() {
    let (cluster, layout) = parse_cluster(TOO_LARGE);
    let nodes: Vec<NodeIdx> = cluster.nodes().collect();
    let graph = build_reboot_graph(&cluster, &layout, &nodes, false).expect("nodes");
    let result = find_reboot_groups(&cluster, &layout, &graph, EvacuationScope::default())
        .expect("one by one");
    let first = result.groups.iter().find(|group| group.nodes == [nodes[0]]).expect("a, alone");
    let moved: Vec<usize> = first.moves.iter().map(|(instance, _)| instance.index()).collect();
    assert_eq!(moved, [0]);
}

/// The first node has one instance on shared storage and one on local storage.
const SHARED: &str = "\
default|g|preferred||

a|10240|0|2240|1000000|900000|16|N|g|4||N|0|0|1.0
b|10240|0|10240|1000000|1000000|16|N|g|4||N|0|0|1.0

shared|4000|10000|1|running|Y|a||ext||1|-
single|4000|10000|1|running|Y|a||plain||1|-



";

// covers: C286
#[test]
fn shared_instances_can_migrate_while_local_instances_stay() {
    let (cluster, layout) = parse_cluster(SHARED);
    let nodes: Vec<NodeIdx> = cluster.nodes().collect();
    let graph = build_reboot_graph(&cluster, &layout, &nodes, false).expect("nodes");
    let moved = |non_redundant| {
        let scope = EvacuationScope { non_redundant, secondaries: false };
        let result =
            find_reboot_groups(&cluster, &layout, &graph, scope).expect("all instances fit");
        let moves = result.groups.into_iter().flat_map(|group| group.moves);
        moves.map(|(instance, placement)| (instance.index(), placement.primary)).collect::<Vec<_>>()
    };
    assert_eq!(moved(NonRedundantMoves::Shared), [(0, nodes[1])]);
    assert_eq!(moved(NonRedundantMoves::All), [(0, nodes[1]), (1, nodes[1])]);
    assert_eq!(moved(NonRedundantMoves::None), []);
}

// covers: C286
#[test]
fn a_node_is_not_rebooted_if_its_shared_instances_fit_nowhere() {
    let (cluster, layout) = parse_cluster(&SHARED.replace("b|10240|0|10240", "b|3000|0|3000"));
    let nodes: Vec<NodeIdx> = cluster.nodes().collect();
    let graph = build_reboot_graph(&cluster, &layout, &nodes, false).expect("nodes");
    let scope = EvacuationScope { non_redundant: NonRedundantMoves::Shared, secondaries: false };
    assert_eq!(
        find_reboot_groups(&cluster, &layout, &graph, scope),
        Err(RebootGroupsError::Shared)
    );
}
