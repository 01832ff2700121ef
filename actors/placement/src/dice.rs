//! Random clusters for tests, generated from a seed.
//!
//! They contain what makes placement hard: nodes of different sizes, offline nodes, failure
//! domains, exclusion tags, non-redundant instances and forthcoming instances.

use std::fmt::Write as _;

use fastrand::Rng;

use crate::cluster::{Cluster, Layout, Move, Preparation, Rules};
use crate::index::{InstanceIdx, NodeIdx};
use crate::text::{SameNames, read};

/// A cluster of one group.
pub(crate) struct Made {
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

pub(crate) fn made(seed: u64) -> Made {
    let mut dice = Rng::with_seed(seed);
    let mut nodes: Vec<Node> = (0..dice.usize(3..9))
        .map(|at| Node {
            memory_mib: 32_768 << dice.u32(0..2),
            used_mib: 1024,
            disk_mib: 1_000_000,
            used_disk_mib: 0,
            is_offline: at > 2 && dice.u32(0..6) == 0,
        })
        .collect();
    // These features are rare in real clusters, and they exercise more lanes of the score.
    let has_planned = dice.u32(0..4) == 0;
    let has_own_spindles = dice.u32(0..6) == 0;
    let mut instances = String::new();
    for number in 0..nodes.len() * dice.usize(2..7) {
        let memory = 1024 << dice.u64(0..3);
        let disk = dice.u64(1..9) * 10_000;
        let mut order: Vec<usize> = (0..nodes.len()).collect();
        dice.shuffle(&mut order);
        let has_room = |&at: &usize| nodes[at].used_mib + memory <= nodes[at].memory_mib / 2;
        let Some(primary) = order.iter().copied().find(has_room) else { break };
        let secondary = order.iter().copied().find(|&at| at != primary).unwrap_or_default();
        let (template, copy) = match dice.u32(0..8) {
            0 => ("plain", String::new()),
            1 => ("rbd", String::new()),
            _ => ("drbd", format!("n{secondary}")),
        };
        let is_planned = has_planned && dice.u32(0..4) == 0;
        if !is_planned {
            nodes[primary].used_mib += memory;
            nodes[primary].used_disk_mib += disk;
            nodes[secondary].used_disk_mib += if copy.is_empty() { 0 } else { disk };
        }
        let planned = if is_planned { "Y" } else { "N" };
        let spindles = if has_own_spindles { "1" } else { "-" };
        let tag = if dice.bool() { format!("service:{}", dice.u32(0..9)) } else { String::new() };
        let _infallible = writeln!(
            instances,
            "i{number}|{memory}|{disk}|1|running|Y|n{primary}|{copy}|{template}|{tag}|1|{spindles}\
             |{planned}"
        );
    }
    let mut text = "default|g|preferred||\n\n".to_owned();
    for (at, node) in nodes.iter().enumerate() {
        let Node { memory_mib, used_mib, disk_mib, used_disk_mib, is_offline } = node;
        let free = memory_mib - used_mib;
        let free_disk = disk_mib - used_disk_mib;
        let offline = if *is_offline { "Y" } else { "N" };
        let own_spindles = if has_own_spindles { "Y|20" } else { "N|0" };
        let rack = at % 3;
        let release = at % 2;
        let _infallible = writeln!(
            text,
            "n{at}|{memory_mib}|1024|{free}|{disk_mib}|{free_disk}|16|{offline}|g|40|rack:{rack},\
             release:{release}|{own_spindles}|1|1.0"
        );
    }
    let locations = if dice.bool() { "htools:nlocation:rack" } else { "" };
    let migration = if dice.u32(0..4) == 0 { "htools:migration:release\n" } else { "" };
    let _infallible =
        write!(text, "\n{instances}\nhtools:iextags:service\n{migration}{locations}\n");
    let description = read(&text, SameNames::Refused).expect("what was made up is well-formed");
    let cluster = Cluster::new(description, &Preparation::default()).expect("nothing unknown");
    let layout = Layout::reported(&cluster, Rules::default());
    Made { nodes: cluster.nodes().collect(), layout, cluster }
}

/// Picks a random instance and a random move for it. The move may be infeasible.
pub(crate) fn any_move(dice: &mut Rng, made: &Made) -> Option<(InstanceIdx, Move)> {
    let instance = dice.choice(made.cluster.instances())?;
    let mut node = || dice.choice(made.nodes.iter().copied());
    let (node, other) = (node()?, node()?);
    let is_taken = |node| made.layout.place(instance).nodes().any(|own| own == node);
    if is_taken(node) || is_taken(other) || node == other {
        return None;
    }
    if made.layout.place(instance).secondary.is_none() {
        let is_everywhere = made.cluster.demand(instance).is_movable;
        return is_everywhere.then_some((instance, Move::FailoverToAny(node)));
    }
    let moves = [
        Move::Failover,
        Move::ReplacePrimary(node),
        Move::ReplaceSecondary(node),
        Move::ReplaceAndFailover(node),
        Move::FailoverAndReplace(node),
        Move::ReplaceBoth(node, other),
    ];
    Some((instance, dice.choice(moves)?))
}
