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
pub struct Homes(OnceCell<BTreeMap<NodeUuid, AtHome>>);

/// The instances of one node, in no particular order.
#[derive(Debug, Default)]
pub(super) struct AtHome {
    pub(super) primary: Vec<Arc<Instance>>,
    pub(super) secondary: Vec<Arc<Instance>>,
}

impl Homes {
    /// Returns the instances of a node, or `None` if it has none.
    pub(super) fn of(&self, state: &ClusterState, node: NodeUuid) -> Option<&AtHome> {
        self.0.get_or_init(|| look(state)).get(&node)
    }
}

fn look(state: &ClusterState) -> BTreeMap<NodeUuid, AtHome> {
    let mut by_node: BTreeMap<NodeUuid, AtHome> = BTreeMap::new();
    for instance in state.instances.values() {
        by_node.entry(instance.primary).or_default().primary.push(Arc::clone(instance));
        if let Some(node) = instance.secondary {
            by_node.entry(node).or_default().secondary.push(Arc::clone(instance));
        }
    }
    by_node
}
