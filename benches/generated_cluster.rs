//! Generates clusters for the placement benchmarks, in the text format of Ganeti's htools.

use std::fmt::Write as _;

use fastrand::Rng;

/// The node types: memory in MiB, disk space in MiB and number of CPUs.
const NODE_TYPES: [(u64, u64, u64); 3] =
    [(65_536, 2_000_000, 16), (131_072, 4_000_000, 32), (131_072, 2_000_000, 24)];

struct Node {
    kind: (u64, u64, u64),
    free_memory_mib: u64,
    free_disk_mib: u64,
}

/// Generates one node group with unevenly placed instances: the first nodes are the fullest.
pub(crate) fn generate_cluster(n_nodes: usize, n_instances: usize, seed: u64) -> String {
    let mut rng = Rng::with_seed(seed);
    let node = |index: usize| {
        let kind = NODE_TYPES[index % NODE_TYPES.len()];
        Node { kind, free_memory_mib: kind.0 - 1024, free_disk_mib: kind.1 }
    };
    let mut nodes: Vec<Node> = (0..n_nodes).map(node).collect();
    // All instances together take about 60 % of the memory.
    let share_mib = 60_000 * n_nodes / n_instances.max(1);
    let mut instances = String::new();
    for number in 0..n_instances {
        let memory = (share_mib / 4 + rng.usize(0..share_mib * 3 / 2)) as u64;
        let disk = memory * rng.u64(2..14);
        let mut pick_node = |nodes: &[Node], memory: u64, excluded: usize| {
            for _ in 0..64 {
                let random = rng.f64();
                let index = (random * random.sqrt() * n_nodes as f64) as usize % n_nodes;
                let node = &nodes[index];
                let has_memory = node.free_memory_mib > memory + node.kind.0 / 10;
                if index != excluded && has_memory && node.free_disk_mib > disk + node.kind.1 / 20 {
                    return Some(index);
                }
            }
            None
        };
        let Some(primary) = pick_node(&nodes, memory, n_nodes) else { continue };
        let Some(secondary) = pick_node(&nodes, 0, primary) else { continue };
        nodes[primary].free_memory_mib -= memory;
        nodes[primary].free_disk_mib -= disk;
        nodes[secondary].free_disk_mib -= disk;
        let _infallible = writeln!(
            instances,
            "instance{number}|{memory}|{disk}|{}|running|Y|node{primary}|node{secondary}|drbd||1\
             |-|N",
            rng.u32(1..5)
        );
    }
    let mut text = "default|group-uuid|preferred||\n\n".to_owned();
    for (index, node) in nodes.iter().enumerate() {
        let (memory, disk, cpus) = node.kind;
        let free = node.free_memory_mib;
        let free_disk = node.free_disk_mib;
        let _infallible = writeln!(
            text,
            "node{index}|{memory}|1024|{free}|{disk}|{free_disk}|{cpus}|N|group-uuid|12||N|0|1|1.0"
        );
    }
    let _infallible = write!(text, "\n{instances}\n\n");
    text
}
