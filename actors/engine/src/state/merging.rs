//! Ends a cluster that is being merged into another cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::config::{Instance, Successor};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, Revision, RunEpoch};
use gantry_model::messages::is_merge_tag;

use super::ClusterState;
use super::config::refuse;

impl ClusterState {
    /// Whether this cluster is absorbing another one. Two clusters that absorbed each other would
    /// both end.
    #[must_use]
    pub fn is_merging(&self) -> bool {
        let own = self.cluster.iter().flat_map(|it| &it.tags);
        let of_nodes = self.nodes.values().flat_map(|it| &it.tags);
        own.chain(of_nodes).chain(self.instances.values().flat_map(|it| &it.tags)).any(is_merge_tag)
    }

    pub(super) fn hand_over(
        &mut self,
        successor: &Successor,
        expected: Revision,
        epochs: &[(InstanceUuid, RunEpoch)],
    ) -> Result<(), Fault> {
        let stopped: BTreeMap<_, _> = epochs.iter().copied().collect();
        let may_run = |it: &&Arc<Instance>| stopped.get(&it.uuid) != Some(&it.last_epoch());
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
