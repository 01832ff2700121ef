//! Power saving: which nodes can be powered off or must be powered on (`hsqueeze`).

use crate::balance::{BalanceOptions, SteepestDescent, Step};
use crate::cluster::{Cluster, Demand, Layout, Placement, floor_to_i64, to_f64};
use crate::description::{DiskTemplate, Instance, InstanceStatus, Spec};
use crate::index::NodeIdx;
use crate::tags::{TagRules, is_standby};

/// The result of powering nodes on or off and then balancing.
#[derive(Clone, Debug)]
pub struct SqueezeResult {
    /// The nodes whose state changes.
    pub nodes: Vec<NodeIdx>,
    /// The cluster, with these nodes in their new state.
    pub cluster: Cluster,
    /// The layout after balancing.
    pub layout: Layout,
    /// The moves that lead to `layout`.
    pub steps: Vec<Step>,
}

/// The resources that must stay free on every node: `spec` times `factor`, rounded down.
#[must_use]
pub fn reserve_demand(spec: &Spec, factor: f64) -> Demand {
    let scaled = |amount: i64| floor_to_i64(factor * to_f64(amount));
    let instance = Instance {
        name: String::new(),
        memory_mib: scaled(spec.memory_mib),
        disk_mib: 0,
        disks: Vec::new(),
        n_vcpus: scaled(spec.n_cpus),
        status: InstanceStatus::Running,
        auto_balance: false,
        is_pinned: false,
        constraints: Default::default(),
        primary: NodeIdx(0),
        secondary: None,
        template: DiskTemplate::Ext,
        tags: Vec::new(),
        spindle_use: scaled(spec.spindle_use),
        networks: Vec::new(),
        is_forthcoming: false,
    };
    Demand::new(&instance, &mut TagRules::default())
}

/// Whether `reserve` fits on every node, including offline nodes.
#[must_use]
pub fn has_reserve(cluster: &Cluster, layout: &Layout, reserve: &Demand) -> bool {
    cluster.nodes().all(|node| {
        let mut load = *layout.load(node);
        load.add_primary(cluster.capacity(node), reserve, 0, 0, false).is_ok()
    })
}

/// The nodes that could be powered off, most instances first. The master and nodes that hold
/// instance disks are excluded.
#[must_use]
pub fn offline_candidates(cluster: &Cluster, layout: &Layout) -> Vec<NodeIdx> {
    let is_candidate = |&node: &NodeIdx| {
        let description = cluster.description.node(node);
        let has_local_disks = |instance| cluster.demand(instance).is_local;
        !description.is_offline
            && !description.is_master
            && layout.secondaries(node).next().is_none()
            && !layout.primaries(node).any(has_local_disks)
    };
    let mut candidates: Vec<NodeIdx> = cluster.nodes().filter(is_candidate).collect();
    candidates.sort_by_key(|&node| std::cmp::Reverse(layout.load(node).n_primaries));
    candidates
}

/// The offline nodes that are tagged as standby.
#[must_use]
pub fn online_candidates(cluster: &Cluster) -> Vec<NodeIdx> {
    let is_candidate = |&node: &NodeIdx| {
        let description = cluster.description.node(node);
        description.is_offline && is_standby(description)
    };
    cluster.nodes().filter(is_candidate).collect()
}

/// Marks `nodes` offline or online, and balances the cluster.
#[must_use]
pub fn switch_and_balance(
    cluster: &Cluster,
    layout: &Layout,
    nodes: &[NodeIdx],
    offline: bool,
) -> SqueezeResult {
    let options = BalanceOptions {
        gain_min: 0.0,
        gain_min_applies_below: 0.0,
        optimum_tolerance: f64::NEG_INFINITY,
        ..BalanceOptions::default()
    };
    let mut switched = cluster.clone();
    for &node in nodes {
        switched.set_offline(node, offline);
    }
    let all_nodes: Vec<NodeIdx> = switched.nodes().collect();
    let mut steepest = SteepestDescent::new(&switched, layout.clone(), &all_nodes, &options);
    let steps = std::iter::from_fn(|| steepest.step()).collect();
    let layout = steepest.layout;
    SqueezeResult { nodes: nodes.to_vec(), cluster: switched, layout, steps }
}

/// Greedily selects nodes to power off, trying the emptiest first. All instances must still run on
/// online nodes, and `reserve` must still fit on every node.
#[must_use]
pub fn select_nodes_to_offline(
    cluster: &Cluster,
    layout: &Layout,
    reserve: &Demand,
) -> Vec<NodeIdx> {
    let mut selected: Vec<NodeIdx> = Vec::new();
    for &node in offline_candidates(cluster, layout).iter().rev() {
        let mut extended = vec![node];
        extended.extend(&selected);
        if leaves_reserve(cluster, layout, &extended, true, reserve) {
            selected = extended;
        }
    }
    selected
}

/// The shortest prefix of the standby nodes that must be powered on so that `reserve` fits on every
/// node. Returns `None` if even all of them are not enough.
#[must_use]
pub fn select_nodes_to_online(
    cluster: &Cluster,
    layout: &Layout,
    reserve: &Demand,
) -> Option<Vec<NodeIdx>> {
    let candidates = online_candidates(cluster);
    let suffices = |&n: &usize| leaves_reserve(cluster, layout, &candidates[..n], false, reserve);
    let n = (0..=candidates.len()).find(suffices)?;
    Some(candidates[..n].to_vec())
}

fn leaves_reserve(
    cluster: &Cluster,
    layout: &Layout,
    nodes: &[NodeIdx],
    offline: bool,
    reserve: &Demand,
) -> bool {
    let SqueezeResult { cluster, layout, .. } = switch_and_balance(cluster, layout, nodes, offline);
    all_primaries_online(&cluster, &layout) && has_reserve(&cluster, &layout, reserve)
}

fn all_primaries_online(cluster: &Cluster, layout: &Layout) -> bool {
    let is_online = |placement: Placement| !cluster.capacity(placement.primary).is_offline;
    cluster.instances().all(|instance| is_online(layout.placement(instance)))
}
