//! Random clusters for tests, generated from a seed.
//!
//! They contain what makes placement hard: nodes of different sizes, offline nodes, failure
//! domains, exclusion tags, non-redundant instances and forthcoming instances.

use std::fmt::Write as _;

use fastrand::Rng;

use crate::cluster::{Cluster, Layout, Move, N1Rules, PrepareOptions};
use crate::index::{InstanceIdx, NodeIdx};
use crate::text::{DuplicateNames, read};

/// A cluster of one group.
pub(crate) struct TestCluster {
    pub(crate) cluster: Cluster,
    pub(crate) layout: Layout,
    pub(crate) nodes: Vec<NodeIdx>,
}

struct Node {
    memory_mib: u64,
    used_mib: u64,
    disk_mib: u64,
    used_disk_mib: u64,
    is_offline: bool,
}

pub(crate) fn random_cluster(seed: u64) -> TestCluster {
    let mut rng = Rng::with_seed(seed);
    let mut nodes: Vec<Node> = (0..rng.usize(3..9))
        .map(|index| Node {
            memory_mib: 32_768 << rng.u32(0..2),
            used_mib: 1024,
            disk_mib: 1_000_000,
            used_disk_mib: 0,
            is_offline: index > 2 && rng.u32(0..6) == 0,
        })
        .collect();
    // These features are rare in real clusters, and they exercise more lanes of the score.
    let has_forthcoming = rng.u32(0..4) == 0;
    let is_exclusive = rng.u32(0..6) == 0;
    let mut instances = String::new();
    for number in 0..nodes.len() * rng.usize(2..7) {
        let memory = 1024 << rng.u64(0..3);
        let disk = rng.u64(1..9) * 10_000;
        let mut order: Vec<usize> = (0..nodes.len()).collect();
        rng.shuffle(&mut order);
        let fits = |&index: &usize| nodes[index].used_mib + memory <= nodes[index].memory_mib / 2;
        let Some(primary) = order.iter().copied().find(fits) else { break };
        let secondary = order.iter().copied().find(|&index| index != primary).unwrap_or_default();
        let (template, secondary_name) = match rng.u32(0..8) {
            0 => ("plain", String::new()),
            1 => ("rbd", String::new()),
            _ => ("drbd", format!("n{secondary}")),
        };
        let is_forthcoming = has_forthcoming && rng.u32(0..4) == 0;
        if !is_forthcoming {
            nodes[primary].used_mib += memory;
            nodes[primary].used_disk_mib += disk;
            nodes[secondary].used_disk_mib += if secondary_name.is_empty() { 0 } else { disk };
        }
        let forthcoming = if is_forthcoming { "Y" } else { "N" };
        let spindles = if is_exclusive { "1" } else { "-" };
        let tag = if rng.bool() { format!("service:{}", rng.u32(0..9)) } else { String::new() };
        let _infallible = writeln!(
            instances,
            "i{number}|{memory}|{disk}|1|running|Y|n{primary}|{secondary_name}|{template}|{tag}|1\
             |{spindles}|{forthcoming}"
        );
    }
    let mut text = "default|g|preferred||\n\n".to_owned();
    for (index, node) in nodes.iter().enumerate() {
        let Node { memory_mib, used_mib, disk_mib, used_disk_mib, is_offline } = node;
        let free = memory_mib - used_mib;
        let free_disk = disk_mib - used_disk_mib;
        let offline = if *is_offline { "Y" } else { "N" };
        let exclusive_columns = if is_exclusive { "Y|20" } else { "N|0" };
        let rack = index % 3;
        let release = index % 2;
        let _infallible = writeln!(
            text,
            "n{index}|{memory_mib}|1024|{free}|{disk_mib}|{free_disk}|16|{offline}|g|40|\
             rack:{rack},release:{release}|{exclusive_columns}|1|1.0"
        );
    }
    let locations = if rng.bool() { "htools:nlocation:rack" } else { "" };
    let migration = if rng.u32(0..4) == 0 { "htools:migration:release\n" } else { "" };
    let _infallible =
        write!(text, "\n{instances}\nhtools:iextags:service\n{migration}{locations}\n");
    let description = read(&text, DuplicateNames::Reject).expect("the generated text is valid");
    let cluster = Cluster::new(description, &PrepareOptions::default()).expect("nothing unknown");
    let layout = Layout::from_description(&cluster, N1Rules::default());
    TestCluster { nodes: cluster.nodes().collect(), layout, cluster }
}

/// Picks a random instance and a random move for it. The move may be infeasible.
pub(crate) fn random_move(rng: &mut Rng, sample: &TestCluster) -> Option<(InstanceIdx, Move)> {
    let instance = rng.choice(sample.cluster.instances())?;
    let mut random_node = || rng.choice(sample.nodes.iter().copied());
    let node = random_node()?;
    let other = random_node()?;
    let is_taken = |node| sample.layout.placement(instance).nodes().any(|used| used == node);
    if is_taken(node) || is_taken(other) || node == other {
        return None;
    }
    if sample.layout.placement(instance).secondary.is_none() {
        let is_movable = sample.cluster.demand(instance).is_movable;
        return is_movable.then_some((instance, Move::FailoverToAny(node)));
    }
    let moves = [
        Move::Failover,
        Move::ReplacePrimary(node),
        Move::ReplaceSecondary(node),
        Move::ReplaceAndFailover(node),
        Move::FailoverAndReplace(node),
        Move::ReplaceBoth(node, other),
    ];
    Some((instance, rng.choice(moves)?))
}
