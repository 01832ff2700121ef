//! Which instances each node has. Looked up once for all nodes of a table: to look through all
//! instances for each node takes seconds in a large cluster.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::config::Instance;
use gantry_model::ids::NodeUuid;

use crate::state::ClusterState;

/// Empty until somebody asks.
#[derive(Debug, Default)]
pub struct Homes(OnceCell<BTreeMap<NodeUuid, AtHome>>);

/// The instances of one node, in no order.
#[derive(Debug, Default)]
pub(super) struct AtHome {
    pub(super) primary: Vec<Arc<Instance>>,
    pub(super) secondary: Vec<Arc<Instance>>,
}

impl Homes {
    /// What a node has; `None` if that is nothing.
    pub(super) fn of(&self, state: &ClusterState, node: NodeUuid) -> Option<&AtHome> {
        self.0.get_or_init(|| look(state)).get(&node)
    }
}

fn look(state: &ClusterState) -> BTreeMap<NodeUuid, AtHome> {
    let mut homes: BTreeMap<NodeUuid, AtHome> = BTreeMap::new();
    for instance in state.instances.values() {
        homes.entry(instance.primary).or_default().primary.push(Arc::clone(instance));
        if let Some(node) = instance.secondary {
            homes.entry(node).or_default().secondary.push(Arc::clone(instance));
        }
    }
    homes
}
