//! A lower bound on the score that any sequence of moves can reach.
//!
//! The bound uses three facts: instances are indivisible, so 7 instances on 2 nodes are never
//! balanced; some instances cannot move; and nodes must reserve memory for each other. It assumes
//! that vCPUs, memory and disk space can be balanced perfectly.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use super::metrics::RESERVED_TOTAL_WEIGHT;
use crate::cluster::{Cluster, Layout, floor_to_i64, to_f64};
use crate::index::{InstanceIdx, NodeIdx};

/// The penalty for an instance on an offline node, and the extra penalty if that is its primary.
const OFFLINE_WEIGHT: f64 = 4.0;
const OFFLINE_PRIMARY_WEIGHT: f64 = 16.0;

/// The penalty for an exclusion tag conflict.
const CONFLICT_WEIGHT: f64 = 2.0;

/// The step size when scanning over the unevenness of the replica counts.
const UNEVENNESS_STEP: f64 = 0.02;

/// Instance counts for the bound on their standard deviation.
struct InstanceCounts {
    /// The number of immovable instances on each online node.
    fixed: Vec<i64>,
    /// The number of movable instances on online nodes.
    n_movable: i64,
    /// The number of movable instances on offline nodes.
    n_stranded: i64,
}

impl InstanceCounts {
    fn new(n_nodes: usize) -> Self {
        Self { fixed: vec![0; n_nodes], n_movable: 0, n_stranded: 0 }
    }

    fn add(&mut self, row: Option<usize>, is_movable: bool) {
        match (row, is_movable) {
            (_, true) if row.is_none() => self.n_stranded += 1,
            (_, true) => self.n_movable += 1,
            (Some(row), false) => self.fixed[row] += 1,
            (None, false) => {}
        }
    }

    /// The minimum of the weighted standard deviation plus `stranded_weight` for each instance that
    /// stays on an offline node.
    fn lower_bound(&self, weight: f64, stranded_weight: f64) -> f64 {
        let n_nodes = self.fixed.len() as i128;
        let mut heap: BinaryHeap<Reverse<i64>> = self.fixed.iter().copied().map(Reverse).collect();
        let fixed_sum: i128 = self.fixed.iter().map(|&n| i128::from(n)).sum();
        let mut squares: i128 = self.fixed.iter().map(|&n| i128::from(n) * i128::from(n)).sum();
        let mut lowest = f64::INFINITY;
        for (n_placed, sum) in (0..=self.n_movable + self.n_stranded).zip(fixed_sum..) {
            if n_placed >= self.n_movable {
                let n_remaining = to_f64(self.n_movable + self.n_stranded - n_placed);
                let spread = saturating_to_f64(n_nodes * squares - sum * sum);
                let deviation = spread.sqrt() / saturating_to_f64(n_nodes);
                lowest = lowest.min(weight * deviation + stranded_weight * n_remaining);
            }
            // Put the next instance on the node that has the fewest.
            let Some(Reverse(n)) = heap.pop() else { break };
            heap.push(Reverse(n + 1));
            squares += 2 * i128::from(n) + 1;
        }
        lowest
    }
}

fn saturating_to_f64(value: i128) -> f64 {
    to_f64(i64::try_from(value).unwrap_or(i64::MAX))
}

/// The totals of a node group from which the bound is computed.
struct GroupTotals<'a> {
    cluster: &'a Cluster,
    online: Vec<NodeIdx>,
    n_nodes: usize,
    primaries: InstanceCounts,
    replicas: InstanceCounts,
    /// The failover memory in MiB of each instance whose nodes are both online, largest first.
    failover_memory: Vec<i64>,
    n_secondaries: i64,
    /// The load that all instances have in common, or `None` if their loads differ.
    utilisation: Option<[f64; 4]>,
    /// The penalties that no move can remove.
    fixed_penalty: f64,
}

impl<'a> GroupTotals<'a> {
    fn new(cluster: &'a Cluster, layout: &Layout, nodes: &[NodeIdx]) -> Self {
        let is_online = |node: &NodeIdx| !cluster.capacity(*node).is_offline;
        let online: Vec<NodeIdx> = nodes.iter().copied().filter(is_online).collect();
        let new_counts = || InstanceCounts::new(online.len());
        let mut totals = Self {
            cluster,
            n_nodes: nodes.len(),
            primaries: new_counts(),
            replicas: new_counts(),
            failover_memory: Vec::new(),
            n_secondaries: 0,
            utilisation: None,
            fixed_penalty: 0.0,
            online,
        };
        let instances = || {
            nodes.iter().flat_map(|&node| layout.primaries(node).chain(layout.secondaries(node)))
        };
        let first = instances().next().map(|instance| cluster.demand(instance).utilisation);
        let are_equal =
            instances().all(|instance| Some(cluster.demand(instance).utilisation) == first);
        totals.utilisation = first.filter(|_| are_equal && !cluster.has_cpu_loads());
        let mut row = 0;
        for &node in nodes {
            let node_row = (!cluster.capacity(node).is_offline).then_some(row);
            row += usize::from(node_row.is_some());
            for instance in layout.primaries(node) {
                totals.add_primary(instance, node_row);
            }
            for instance in layout.secondaries(node) {
                totals.add_secondary(layout, instance, node_row);
            }
        }
        totals.failover_memory.sort_unstable_by_key(|&memory| Reverse(memory));
        totals
    }

    fn add_primary(&mut self, instance: InstanceIdx, row: Option<usize>) {
        let is_movable = self.cluster.demand(instance).is_movable;
        self.primaries.add(row, is_movable);
        self.replicas.add(row, is_movable);
        if row.is_none() && !is_movable {
            self.fixed_penalty += OFFLINE_WEIGHT + OFFLINE_PRIMARY_WEIGHT;
        }
    }

    fn add_secondary(&mut self, layout: &Layout, instance: InstanceIdx, row: Option<usize>) {
        let demand = self.cluster.demand(instance);
        self.replicas.add(row, demand.is_movable);
        self.n_secondaries += 1;
        if row.is_none() && !demand.is_movable {
            self.fixed_penalty += OFFLINE_WEIGHT;
        }
        let primary = layout.placement(instance).primary;
        if row.is_some() && self.online.binary_search(&primary).is_ok() {
            self.failover_memory.push(demand.failover_memory_mib);
        }
    }

    /// A lower bound on the sum of the nodes' reserved memory ratios, if the standard deviation of
    /// their secondary counts is `unevenness`.
    fn reserved_bound(&self, unevenness: f64, memories: &[f64]) -> f64 {
        let n_nodes = to_f64(memories.len() as i64);
        let share = to_f64(self.n_secondaries) / n_nodes;
        let part = |(index, memory): (usize, &f64)| {
            // By the Cauchy-Schwarz inequality, the earlier nodes hold at most `n_before` replicas,
            // so the next replica is on this node or a later one.
            let index = to_f64(index as i64);
            let n_before = index * share + unevenness * (index * (n_nodes - index)).sqrt();
            let next = usize::try_from(floor_to_i64(n_before + 1e-6)).unwrap_or(usize::MAX);
            self.failover_memory
                .get(next)
                .map_or(0.0, |&failover_memory| to_f64(failover_memory) / memory)
        };
        memories.iter().enumerate().map(part).sum()
    }

    /// A lower bound on what uneven instance counts and reserved memory add to the score.
    fn imbalance_bound(&self) -> f64 {
        let memory = |node: &NodeIdx| self.cluster.capacity(*node).total_memory_mib;
        let mut memories: Vec<f64> = self.online.iter().map(memory).collect();
        memories.sort_by(|a, b| b.total_cmp(a));
        let Some(&largest) = memories.first().filter(|largest| **largest > 0.0) else { return 0.0 };
        let n_peers = to_f64(self.n_nodes as i64 - 1).max(1.0);
        let failover_memory = to_f64(self.failover_memory.iter().sum());
        let reserve_bound = RESERVED_TOTAL_WEIGHT * failover_memory / n_peers / largest;
        let Some([cpu, memory, disk, network]) = self.utilisation else {
            let most_uneven = to_f64(self.n_secondaries);
            return reserve_bound
                .max(RESERVED_TOTAL_WEIGHT * self.reserved_bound(most_uneven, &memories));
        };
        let weights = (cpu + memory + network, disk);
        let primaries = self.primaries.lower_bound(weights.0, OFFLINE_PRIMARY_WEIGHT);
        let replicas = self.replicas.lower_bound(weights.1, OFFLINE_WEIGHT);
        let even = primaries + replicas;
        if self.replicas.n_stranded > 0 || weights.0 < weights.1 || weights.1 <= 0.0 {
            return even + reserve_bound;
        }
        // The deviation of the secondary counts is at most the deviation of the primary counts plus
        // the deviation of the total replica counts.
        let free = primaries / weights.0 + replicas / weights.1;
        let mut lowest = f64::INFINITY;
        let mut unevenness = 0.0;
        loop {
            let count_bound = even + weights.1 * (unevenness - free).max(0.0);
            if count_bound + reserve_bound >= lowest {
                return lowest;
            }
            unevenness += UNEVENNESS_STEP;
            let reserved = RESERVED_TOTAL_WEIGHT * self.reserved_bound(unevenness, &memories);
            lowest = lowest.min(count_bound + reserved.max(reserve_bound));
        }
    }

    /// A lower bound on the penalties for exclusion tags and failure domains.
    fn misplacement_bound(&self, layout: &Layout, nodes: &[NodeIdx]) -> f64 {
        let capacity = |node: &NodeIdx| self.cluster.capacity(*node);
        let mut n_with_tag: BTreeMap<u32, i64> = BTreeMap::new();
        let mut unmet: BTreeMap<&[u32], i64> = BTreeMap::new();
        let mut misplacement = 0;
        for &node in &self.online {
            for instance in layout.primaries(node) {
                let demand = self.cluster.demand(instance);
                for tag in &demand.exclusion_tags {
                    *n_with_tag.entry(*tag).or_default() += 1;
                }
                if demand.desired_locations.is_empty() {
                    continue;
                }
                misplacement += *unmet.entry(&demand.desired_locations).or_insert_with(|| {
                    let met = |node| {
                        let node_locations = &capacity(node).locations;
                        demand
                            .desired_locations
                            .iter()
                            .filter(|tag| node_locations.contains(tag))
                            .count()
                    };
                    let n_met_max = self.online.iter().map(met).max().unwrap_or_default();
                    (demand.desired_locations.len() - n_met_max) as i64
                });
            }
        }
        let mut locations: Vec<u32> =
            self.online.iter().flat_map(|node| capacity(node).locations.iter().copied()).collect();
        locations.sort_unstable();
        locations.dedup();
        let all_have_locations = nodes.iter().all(|node| !capacity(node).locations.is_empty());
        let n_locations = if all_have_locations { locations.len() as i64 } else { i64::MAX };
        let surplus = |n_slots: i64| {
            n_with_tag.values().map(|&n| n.saturating_sub(n_slots).max(0)).sum::<i64>()
        };
        let n_conflicts = surplus(self.online.len() as i64);
        to_f64(misplacement) + CONFLICT_WEIGHT * to_f64(n_conflicts) + to_f64(surplus(n_locations))
    }
}

/// A lower bound on the score of `nodes` after any moves within their group.
#[must_use]
pub fn score_lower_bound(cluster: &Cluster, layout: &Layout, nodes: &[NodeIdx]) -> f64 {
    let totals = GroupTotals::new(cluster, layout, nodes);
    if totals.online.is_empty() {
        return 0.0;
    }
    totals.fixed_penalty + totals.imbalance_bound() + totals.misplacement_bound(layout, nodes)
}
