//! Collects what a simulation of the failure of nodes needs.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::forecast::Scenario;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::query::{DiskHealth, InstanceStatus, Resource};
use gantry_model::units::MiB;
use serde::Deserialize;

use crate::{Client, ClientError, View};

#[derive(Deserialize)]
struct NodeMemory {
    name: NodeName,
    offline: bool,
    /// `None` if the node is offline or does not answer.
    #[serde(rename = "mfree")]
    free: Option<MiB>,
}

impl View for NodeMemory {
    const RESOURCE: Resource = Resource::Node;
}

#[derive(Deserialize)]
struct InstanceHealth {
    name: InstanceName,
    disk_health: Option<DiskHealth>,
    status: Option<InstanceStatus>,
}

impl View for InstanceHealth {
    const RESOURCE: Resource = Resource::Instance;
}

impl InstanceHealth {
    fn secondary_lacks_data(&self) -> bool {
        use DiskHealth::{Disconnected, SecondaryFailed, StandAlone, Syncing};
        matches!(self.disk_health, Some(SecondaryFailed | Disconnected | StandAlone | Syncing))
    }
}

impl Client {
    /// Describes the cluster for a simulation in which these nodes fail, together with all nodes
    /// that do not answer.
    ///
    /// # Errors
    /// As [`Client::list`] and [`Client::export_state`].
    pub async fn query_scenario(
        &self,
        mut failing: BTreeSet<NodeName>,
    ) -> Result<Scenario, ClientError> {
        let mut free_memory = BTreeMap::new();
        for NodeMemory { name, offline, free } in self.list::<NodeMemory>(&[]).await? {
            if let Some(free) = free {
                free_memory.insert(name, free);
            } else if !offline {
                failing.insert(name);
            }
        }
        let mut degraded = BTreeSet::new();
        let mut user_down = BTreeSet::new();
        for instance in self.list::<InstanceHealth>(&[]).await? {
            if instance.secondary_lacks_data() {
                degraded.insert(instance.name.clone());
            }
            if instance.status == Some(InstanceStatus::UserDown) {
                user_down.insert(instance.name);
            }
        }
        let state = self.export_state().await?;
        Ok(Scenario { state, failing, free_memory, degraded, user_down })
    }
}
