//! What the log knows about [asynchronous replicas](gantry_model::config::async_replica).

use gantry_model::config::async_replica::RecoveryPoint;
use gantry_model::config::change_tracking::DiskWriters;
use gantry_model::config::change_tracking::FULL_READ_INTERVAL;
use gantry_model::config::{Disk, Instance};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::InstanceUuid;
use gantry_model::units::{Millis, Timestamp};

use crate::state::ClusterState;
use crate::state::find::refuse;

impl ClusterState {
    /// The moment that the replica of an instance holds; `None` before its first round.
    #[must_use]
    pub fn recovery_point(&self, instance: &Instance) -> Option<&RecoveryPoint> {
        self.recovery_points.get(&instance.uuid).map(AsRef::as_ref)
    }

    /// Whether the recovery point of an instance includes this disk.
    #[must_use]
    pub fn is_replicated(&self, instance: &Instance, disk: &Disk) -> bool {
        let copy = instance.async_replica.as_ref().and_then(|replica| replica.copy_of(disk));
        let point = self.recovery_point(instance);
        copy.zip(point).is_some_and(|(copy, point)| point.disks.contains(&copy.uuid))
    }

    /// When a round must compare all blocks again.
    #[must_use]
    pub fn next_replica_comparison(&self, instance: &Instance) -> Option<Timestamp> {
        let point = self.recovery_point(instance)?;
        Some(Timestamp(point.compared_at.0 + FULL_READ_INTERVAL.0 * 1_000))
    }

    /// Whether the replica has all data: it was updated while the guest was stopped, and nothing
    /// has opened the disks for writing since.
    #[must_use]
    pub fn is_replica_current(&self, instance: &Instance) -> bool {
        let Some(point) = self.recovery_point(instance) else { return false };
        let log = self.write_logs.get(&instance.uuid);
        point.stopped_in == Some(instance.last_epoch())
            && instance.disks.len() == point.disks.len()
            && instance.disks.iter().all(|disk| {
                let writers = log.and_then(|log| log.disks.get(&disk.stable_id()));
                let is_unwritten = matches!(writers,
                    Some(DiskWriters::OnlyGuestSince(since)) if *since <= point.checkpoint);
                self.is_replicated(instance, disk) && (is_unwritten || disk.is_firmware())
            })
    }

    /// The longest span of writes that a start on the replica would lose; `None` if it holds no
    /// point. A silent node may still run the guest, so the span ends when it was known to be off.
    #[must_use]
    pub fn replica_loss(&self, instance: &Instance, now: Timestamp) -> Option<Millis> {
        let point = self.recovery_point(instance)?;
        if self.is_replica_current(instance) {
            return Some(Millis(0));
        }
        let offline = self.nodes.get(&instance.primary).filter(|node| node.offline);
        let end = offline.map_or(now, |node| node.fencing.fenced.map_or(node.mtime, |off| off.at));
        Some(Millis(end.micros_since(point.at).div_ceil(1_000_000).max(1) * 1_000))
    }

    /// Whether the instance's settings permit the [loss](Self::replica_loss) of a start on its
    /// replica. They never permit that of a whole disk.
    #[must_use]
    pub fn is_replica_loss_allowed(&self, instance: &Instance, now: Timestamp) -> bool {
        let allowed = instance.async_replica.as_ref().and_then(|replica| replica.loss_max);
        self.replica_loss(instance, now).is_some_and(|loss| loss <= allowed.unwrap_or(Millis(0)))
            && instance.disks.iter().all(|disk| self.is_replicated(instance, disk))
    }

    /// Describes [`Self::replica_loss`], for plans and errors.
    #[must_use]
    pub fn describe_replica_loss(&self, instance: &Instance, now: Timestamp) -> Option<String> {
        let loss = self.replica_loss(instance, now)?;
        let node = self.name_of_node(instance.replica_node()?);
        if loss == Millis(0) {
            return Some(format!("its replica on node {node} has all its data"));
        }
        let new_disks = instance.disks.iter().filter(|disk| !self.is_replicated(instance, disk));
        let new_disks: Vec<_> =
            new_disks.map(|disk| format!(", and disk {}", disk.index)).collect();
        Some(format!(
            "its replica on node {node} is from {}, so a start there loses up to {} seconds of \
             writes{}",
            self.recovery_point(instance)?.at.to_utc_text(),
            loss.seconds(),
            new_disks.concat()
        ))
    }

    pub(in crate::state) fn set_recovery_point(
        &mut self,
        instance: InstanceUuid,
        point: Option<&RecoveryPoint>,
    ) -> Result<(), Fault> {
        let is_replicated = self.instances.get(&instance).and_then(|found| found.replica_node());
        match (point, is_replicated) {
            (None, _) => self.recovery_points.remove(&instance),
            (Some(point), Some(_)) => self.recovery_points.insert(instance, point.clone().into()),
            (Some(_), None) => return refuse(FaultCode::WrongState, "the instance has no replica"),
        };
        Ok(())
    }
}
