//! Ends a cluster that is being merged into another cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::config::{Instance, Successor};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, Revision, RunEpoch};
use gantry_model::messages::is_merge_tag;

use crate::state::ClusterState;
use crate::state::find::refuse;

impl ClusterState {
    /// Whether this cluster is absorbing another one. Two clusters that absorbed each other would
    /// both end.
    #[must_use]
    pub fn is_merging(&self) -> bool {
        let cluster_tags = self.cluster.iter().flat_map(|cluster| &cluster.tags);
        let node_tags = self.nodes.values().flat_map(|node| &node.tags);
        let instance_tags = self.instances.values().flat_map(|instance| &instance.tags);
        cluster_tags.chain(node_tags).chain(instance_tags).any(is_merge_tag)
    }

    pub(in crate::state) fn merge_into(
        &mut self,
        successor: &Successor,
        expected: Revision,
        epochs: &[(InstanceUuid, RunEpoch)],
    ) -> Result<(), Fault> {
        let stopped: BTreeMap<_, _> = epochs.iter().copied().collect();
        let may_run =
            |instance: &&Arc<Instance>| stopped.get(&instance.uuid) != Some(&instance.last_epoch());
        if let Some(instance) = self.instances.values().find(may_run) {
            let text = format!("instance {} was created or started meanwhile", instance.name);
            return refuse(FaultCode::WrongState, text);
        }
        if self.is_merging() {
            return refuse(FaultCode::WrongState, "it is taking over another cluster itself");
        }
        if expected.next() != self.revision || !self.unfinished.is_empty() {
            return refuse(FaultCode::TempInsufficientResources, "other jobs are running there");
        }
        self.successor = Some(successor.clone());
        Ok(())
    }
}
