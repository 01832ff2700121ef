//! Volumes that an instance no longer uses: former replicas, and the disks of a dead node.
//!
//! They become detached disks before anything removes them. So they are not forgotten if their node
//! does not answer, and an operator can attach them to another instance to rescue data.

use gantry_engine::state::ClusterState;
use gantry_model::config::{DetachedDisk, Disk, Instance, Volume};
use gantry_model::deltas::ConfigDelta;
use gantry_model::ids::{DiskUuid, NodeUuid};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::rpc::calls::{DiskRemove, InstanceReplica, ReplicaStage};
use gantry_model::rpc::facts::Facts;
use serde::{Deserialize, Serialize};

use crate::steps::guest;

/// Some volumes of one node that are given up.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct OldDisks {
    node: NodeUuid,
    is_offline: bool,
    disks: Vec<DetachedDisk>,
}

impl OldDisks {
    pub(crate) fn new(
        state: &ClusterState,
        facts: &Facts,
        instance: &Instance,
        node: NodeUuid,
        disks: &[Disk],
    ) -> Self {
        let detach = |(index, disk): (u32, &Disk)| DetachedDisk {
            // It could be attached beside the disk that has taken its place.
            disk: Disk {
                origin: Some(DiskUuid(guest::derive_uuid(facts, "old disk", index))),
                growth: None,
                ..disk.clone()
            },
            owner: instance.name.clone(),
            nodes: vec![node],
            serial: None,
            is_superseded: true,
            deletion: None,
        };
        let is_offline = state.nodes.get(&node).is_none_or(|node| node.offline);
        Self { node, is_offline, disks: (0..).zip(disks).map(detach).collect() }
    }

    /// All volumes of the instance's replica, if it has one.
    pub(crate) fn of_replica(
        state: &ClusterState,
        facts: &Facts,
        instance: &Instance,
    ) -> Option<Self> {
        let replica = instance.async_replica.as_ref()?;
        Some(Self::new(state, facts, instance, replica.node, &replica.disks))
    }

    /// The changes that record them. They belong in the entry that gives them up.
    pub(crate) fn deltas(&self) -> impl Iterator<Item = ConfigDelta> {
        self.disks.iter().map(|disk| ConfigDelta::DiskDetach(Box::new(disk.clone())))
    }

    /// The steps that remove them, as far as their node answers.
    pub(crate) fn removal_steps(&self, done: &[StepRecord]) -> Vec<Step> {
        let mut steps = Vec::new();
        for old in self.disks.iter().filter(|_| !self.is_offline) {
            let [remove, forget] = removal_steps(old, self.node);
            let has_failed = done
                .iter()
                .any(|record| record.step.action == remove.action && record.has_failed());
            steps.push(remove.may_fail());
            if has_failed {
                break;
            }
            steps.push(forget);
        }
        steps
    }

    /// Like [`Self::removal_steps`], for a whole replica with its logs.
    pub(crate) fn replica_removal_steps(
        &self,
        instance: &Instance,
        done: &[StepRecord],
    ) -> Vec<Step> {
        let logs = (!self.is_offline).then(|| remove_logs_step(instance, self.node));
        logs.into_iter().chain(self.removal_steps(done)).collect()
    }
}

/// Leftover logs only take space.
pub(super) fn remove_logs_step(instance: &Instance, node: NodeUuid) -> Step {
    let stage = ReplicaStage::Recover(None);
    let call = InstanceReplica { instance: instance.uuid, disks: Vec::new(), stage };
    Step::new("remove the logs of the replica", StepAction::call(node, call)).may_fail()
}

/// The steps that remove an old disk from its node, and then from the configuration.
pub(super) fn removal_steps(old: &DetachedDisk, node: NodeUuid) -> [Step; 2] {
    let Disk { uuid, instance, index, size, mode, .. } = old.disk;
    let location = old.disk.location.clone();
    let disk =
        Volume { uuid, instance, index, size, mode, replica: None, firmware: None, location };
    let remove = StepAction::call(node, DiskRemove { disk, undoes_creation: false });
    let forget = StepAction::change(ConfigDelta::DiskAttach { disk: uuid });
    [
        Step::new(format!("remove the old disk {index} ({})", old.disk.location), remove),
        Step::new(format!("forget the old disk {index}"), forget),
    ]
}
