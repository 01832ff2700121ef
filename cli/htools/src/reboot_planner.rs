//! Finds nodes of the local cluster that can be rebooted at the same time, by `hroller`'s rules.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_placement::cluster::{Cluster, Layout, N1Rules, PrepareOptions};
use gantry_placement::index::NodeIdx;
use gantry_placement::reboot::{
    EvacuationScope, NonRedundantMoves, build_reboot_graph, find_reboot_groups,
};

use super::source::build_cluster;

/// Computes reboot groups from a snapshot of the local cluster.
pub struct RebootPlanner {
    cluster: Cluster,
    layout: Layout,
}

impl RebootPlanner {
    pub async fn load(ctx: &mut Context<'_>) -> Result<Self, CommandError> {
        let description = crate::local_cluster::query_description(ctx).await?;
        let cluster = build_cluster(ctx, description, &PrepareOptions::default(), 0)?;
        Ok(Self { layout: Layout::from_description(&cluster, N1Rules::default()), cluster })
    }

    /// The largest reboot group among these nodes. Empty if their guests fit nowhere else, or if
    /// none of the nodes can host instances.
    pub fn largest_group(&self, names: &[&str]) -> Vec<&str> {
        let Self { cluster, layout } = self;
        let name = |node: NodeIdx| cluster.description.node(node).name.as_str();
        let is_selected =
            |&node: &NodeIdx| !cluster.capacity(node).is_offline && names.contains(&name(node));
        let nodes: Vec<NodeIdx> = cluster.nodes().filter(is_selected).collect();
        let leave =
            EvacuationScope { non_redundant: NonRedundantMoves::Shared, secondaries: false };
        let graph = build_reboot_graph(cluster, layout, &nodes, false);
        let result =
            graph.and_then(|graph| find_reboot_groups(cluster, layout, &graph, leave).ok());
        let first = result.and_then(|result| result.groups.into_iter().next());
        first.into_iter().flat_map(|group| group.nodes).map(name).collect()
    }
}
