//! Checks the current placement against the allocator's rules, for cluster verification.

use std::collections::BTreeMap;

use crate::steps::guest;
use gantry_engine::query::ObservedState;
use gantry_engine::state::ClusterState;
use gantry_model::config::{Cluster, Defaults, NodeGroup};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::rpc::report::NodeInfo;
use gantry_placement::cluster::{
    Cluster as Prepared, Layout, N1Rules, PrepareError, PrepareOptions,
};
use gantry_placement::index::GroupIdx;
use gantry_placement::redundancy::{find_instances_without_spare_devices, tolerates_failure};

use super::description::describe;

/// The placement problems of the instances on one node.
pub(crate) struct Risk {
    /// Whether its instances would not all fit elsewhere in the group if the node failed (N+1).
    pub(crate) fails_n_plus_one: bool,
    /// Exclusion tags that several of its instances share.
    pub(crate) shared_tags: Vec<String>,
    /// Its instances that would find no free PCI devices if the node failed.
    pub(crate) without_spare_devices: Vec<String>,
}

/// Returns the risks by node name, for the groups that `is_selected` accepts. As in the allocator,
/// N+1 is not checked in a group with only one allocable node.
pub(crate) fn find_risks<'a>(
    cluster: &Cluster,
    state: &ClusterState,
    info_of: &dyn Fn(NodeUuid) -> Option<&'a NodeInfo>,
    is_selected: &dyn Fn(&NodeGroup) -> bool,
) -> Result<BTreeMap<String, Risk>, PrepareError> {
    let policy = |group: Option<&NodeGroup>| Defaults { cluster, group }.policy();
    let description = describe(cluster, state, info_of, &policy);
    let prepared = Prepared::new(description, &PrepareOptions::default())?;
    let layout = Layout::from_description(&prepared, N1Rules::default());
    let mut by_node = BTreeMap::new();
    for (index, group) in state.groups.values().enumerate().filter(|(_, group)| is_selected(group))
    {
        let allocable = state.nodes_in(group.uuid).filter(|node| super::is_allocable(node));
        let is_single_node = allocable.count() < 2;
        let scope = prepared.nodes_of(GroupIdx::new(index));
        for &node in &scope {
            let tags = prepared.exclusion_tags(&layout, node).into_iter();
            let lacking = find_instances_without_spare_devices(&prepared, &layout, &scope, node);
            let lacking = lacking.into_iter().filter(|_| !is_single_node);
            let name_of = |instance| prepared.description.instance(instance).name.clone();
            let risk = Risk {
                fails_n_plus_one: !is_single_node
                    && !tolerates_failure(&prepared, &layout, &scope, node),
                shared_tags: tags.filter(|(_, count)| *count > 1).map(|(tag, _)| tag).collect(),
                without_spare_devices: lacking.map(name_of).collect(),
            };
            by_node.insert(prepared.description.node(node).name.clone(), risk);
        }
    }
    Ok(by_node)
}

/// Returns the names of the nodes whose guests could not all restart elsewhere, as `verify` would.
///
/// # Errors
/// `WrongState` if the cluster cannot be described to the allocator.
pub fn find_n_plus_one_failures(
    state: &ClusterState,
    observed: &ObservedState,
) -> Result<Vec<String>, Fault> {
    let info_of = |node| Some(&observed.node(node).filter(|report| report.connected)?.info);
    let risks = find_risks(guest::cluster(state)?, state, &info_of, &|_| true);
    let failing = risks.map_err(crate::wrong_state)?.into_iter();
    Ok(failing.filter(|(_, risk)| risk.fails_n_plus_one).map(|(node, _)| node).collect())
}
