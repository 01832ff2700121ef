//! Finds nodes that can be rebooted at the same time, by `hroller`'s rules.

use gantry_engine::state::ClusterState;
use gantry_model::config::{Defaults, NodeGroup};
use gantry_model::ids::NodeUuid;
use gantry_model::rpc::report::NodeInfo;
use gantry_placement::cluster::{Cluster, Layout, N1Rules, PrepareOptions};
use gantry_placement::index::NodeIdx;
use gantry_placement::reboot::{
    EvacuationScope, NonRedundantMoves, build_reboot_graph, find_reboot_groups,
};

use super::description::describe;

/// Computes reboot groups from a snapshot of the cluster.
pub(crate) struct RebootPlanner {
    cluster: Cluster,
    layout: Layout,
    non_redundant: NonRedundantMoves,
}

impl RebootPlanner {
    /// Returns `None` if the placement tools cannot describe the cluster, which `verify` reports.
    pub(crate) fn new<'a>(
        state: &ClusterState,
        info_of: &dyn Fn(NodeUuid) -> Option<&'a NodeInfo>,
        non_redundant: NonRedundantMoves,
    ) -> Option<Self> {
        let cluster = state.cluster.as_deref()?;
        let policy = |group: Option<&NodeGroup>| Defaults { cluster, group }.policy();
        let description = describe(cluster, state, info_of, &policy);
        let cluster = Cluster::new(description, &PrepareOptions::default()).ok()?;
        let layout = Layout::from_description(&cluster, N1Rules::default());
        Some(Self { cluster, layout, non_redundant })
    }

    /// The largest reboot group among these nodes. Empty if their guests fit nowhere else, or if
    /// none of the nodes can host instances.
    pub(crate) fn largest_group(&self, names: &[&str]) -> Vec<&str> {
        let Self { cluster, layout, non_redundant } = self;
        let name = |node: NodeIdx| cluster.description.node(node).name.as_str();
        let is_selected =
            |&node: &NodeIdx| !cluster.capacity(node).is_offline && names.contains(&name(node));
        let nodes: Vec<NodeIdx> = cluster.nodes().filter(is_selected).collect();
        let leave = EvacuationScope { non_redundant: *non_redundant, secondaries: false };
        let graph = build_reboot_graph(cluster, layout, &nodes, false);
        let result =
            graph.and_then(|graph| find_reboot_groups(cluster, layout, &graph, leave).ok());
        let first = result.and_then(|result| result.groups.into_iter().next());
        first.into_iter().flat_map(|group| group.nodes).map(name).collect()
    }
}
