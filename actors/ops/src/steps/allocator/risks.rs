//! What the allocator's rules say about the present placement, for `verify` (rows V24, V41).

use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_model::config::{Cluster, Defaults, NodeGroup};
use gantry_model::ids::NodeUuid;
use gantry_model::rpc::report::NodeInfo;
use gantry_placement::cluster::{Cluster as Prepared, Layout, Preparation, PrepareError, Rules};
use gantry_placement::index::GroupIdx;
use gantry_placement::redundancy::can_lose;

use super::description::describe;

/// What speaks against the instances on one node.
pub(crate) struct Risk {
    /// If it failed, they would not all find room elsewhere in its group.
    pub(crate) is_indispensable: bool,
    /// Exclusion tags that several of them have.
    pub(crate) shared_tags: Vec<String>,
}

/// By the names of the nodes that `wanted` selects. As for the allocator, N+1 means nothing in a
/// group with one usable node.
pub(crate) fn risks<'a>(
    cluster: &Cluster,
    state: &ClusterState,
    info_of: &dyn Fn(NodeUuid) -> Option<&'a NodeInfo>,
    wanted: &dyn Fn(&NodeGroup) -> bool,
) -> Result<BTreeMap<String, Risk>, PrepareError> {
    let policy = |group: Option<&NodeGroup>| Defaults { cluster, group }.policy();
    let description = describe(cluster, state, info_of, &policy);
    let prepared = Prepared::new(description, &Preparation::default())?;
    let layout = Layout::reported(&prepared, Rules::default());
    let mut all = BTreeMap::new();
    for (at, group) in state.groups.values().enumerate().filter(|(_, group)| wanted(group)) {
        let takers = state.nodes_in(group.uuid).filter(|node| super::takes_instances(node));
        let is_lone = takers.count() < 2;
        let scope = prepared.nodes_of(GroupIdx::of(at));
        for &node in &scope {
            let tags = prepared.exclusion_tags(&layout, node).into_iter();
            let risk = Risk {
                is_indispensable: !is_lone && !can_lose(&prepared, &layout, &scope, node),
                shared_tags: tags.filter(|(_, n)| *n > 1).map(|(tag, _)| tag).collect(),
            };
            all.insert(prepared.description.node(node).name.clone(), risk);
        }
    }
    Ok(all)
}
