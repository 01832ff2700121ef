//! An index of instances by node. It is built once per query, because scanning all instances for
//! each node takes seconds in a large cluster.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::config::Instance;
use gantry_model::ids::NodeUuid;

use crate::state::ClusterState;

/// The instances of each node. The index is built on first use.
#[derive(Debug, Default)]
pub struct InstancesByNode(OnceCell<BTreeMap<NodeUuid, NodeInstances>>);

/// The instances of one node, in no particular order.
#[derive(Debug, Default)]
pub(super) struct NodeInstances {
    pub(super) primary: Vec<Arc<Instance>>,
    pub(super) secondary: Vec<Arc<Instance>>,
}

impl InstancesByNode {
    /// Returns the instances of a node, or `None` if it has none.
    pub(super) fn get(&self, state: &ClusterState, node: NodeUuid) -> Option<&NodeInstances> {
        self.0.get_or_init(|| build_index(state)).get(&node)
    }
}

fn build_index(state: &ClusterState) -> BTreeMap<NodeUuid, NodeInstances> {
    let mut by_node: BTreeMap<NodeUuid, NodeInstances> = BTreeMap::new();
    for instance in state.instances.values().filter(|instance| instance.deleted.is_none()) {
        by_node.entry(instance.primary).or_default().primary.push(Arc::clone(instance));
        if let Some(node) = instance.secondary {
            by_node.entry(node).or_default().secondary.push(Arc::clone(instance));
        }
    }
    by_node
}
