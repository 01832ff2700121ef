//! Reverses the replication when a move copies an instance to the node of its replica. That is
//! needed for an instance with snapshots, which the replica lacks.

use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::config::async_replica::{AsyncReplica, RecoveryPoint};
use gantry_model::config::backups::BackupId;
use gantry_model::deltas::ConfigDelta;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::rpc::calls::{InstanceSnapshot, SnapshotAction};
use gantry_model::rpc::facts::Facts;
use serde::{Deserialize, Serialize};

use super::old_disks::OldDisks;
use super::{set_point_delta, set_replica_delta};

/// The original disks become the replica, and the former replica is removed.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct Reversal {
    replica: AsyncReplica,
    point: RecoveryPoint,
    former: OldDisks,
}

impl Reversal {
    /// Returns `None` unless `target` has the instance's replica.
    pub(crate) fn new(
        state: &ClusterState,
        facts: &Facts,
        old: &Instance,
        target: NodeUuid,
    ) -> Option<Self> {
        let replica = old.async_replica.as_deref().filter(|replica| replica.node == target)?;
        let held = state.recovery_point(old);
        Some(Self {
            replica: AsyncReplica {
                node: old.primary,
                disks: old.disks.clone(),
                ..replica.clone()
            },
            point: RecoveryPoint {
                at: facts.now,
                disks: old.disks.iter().map(|disk| disk.uuid).collect(),
                checkpoint: held.map_or(BackupId(facts.now.0), |held| held.checkpoint),
                redo_bytes: 0,
                compared_at: facts.now,
                stopped_in: None,
            },
            former: OldDisks::of_replica(state, facts, old)?,
        })
    }

    /// The changes for the entry that assigns the instance to its new node.
    pub(crate) fn deltas(&self, old: &Instance) -> Vec<ConfigDelta> {
        let replica = set_replica_delta(old, Some(self.replica.clone()));
        let point = set_point_delta(old, Some(self.point.clone()));
        [replica, point].into_iter().chain(self.former.deltas()).collect()
    }

    /// The steps that take the place of the removal of the originals.
    pub(crate) fn cleanup_steps(&self, old: &Instance, done: &[StepRecord]) -> Vec<Step> {
        let mut steps = self.former.replica_removal_steps(old, done);
        for snapshot in &old.snapshots {
            let mut disks = old.volumes(old.primary);
            disks.retain(|disk| snapshot.disks.contains(&disk.uuid));
            let remove = InstanceSnapshot {
                instance: old.uuid,
                hypervisor: old.hypervisor(),
                snapshot: snapshot.uuid,
                disks,
                action: SnapshotAction::Remove,
                memory: None,
            };
            let name = format!("remove the original of snapshot {}", snapshot.name);
            steps.push(Step::new(name, StepAction::call(old.primary, remove)).may_fail());
        }
        steps
    }
}
