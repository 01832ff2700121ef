//! Maintains a [`ReplicaSet`] for each mirrored disk, and turns its rejections into faults.

use gantry_model::config::Instance;
use gantry_model::config::replicas::{
    Rejection, ReplicaSet, ReplicaUpdate, StaleReason, StaleReplica,
};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{DiskUuid, NodeUuid};
use gantry_model::units::Timestamp;

use crate::state::{ClusterState, not_known_fault};

impl ClusterState {
    /// Whether a primary replica needs the master's permission to write without its peer. Automatic
    /// failover relies on this.
    #[must_use]
    pub fn wants_replica_fencing(&self) -> bool {
        self.has_auto_failover()
    }

    /// The record of the replica of `disk` on `node`, if it is stale.
    #[must_use]
    pub fn stale_replica(&self, disk: DiskUuid, node: NodeUuid) -> Option<StaleReplica> {
        self.replicas.get(&disk)?.stale_replica_on(node)
    }

    /// Describes which writes a replica has missed, and since when.
    #[must_use]
    pub fn describe_stale(&self, stale: StaleReplica) -> String {
        let node = self.name_of_node(stale.node);
        let since = stale.since.to_utc_text();
        let problem = match stale.reason {
            StaleReason::Incomplete => "was being copied, and may lack any write",
            StaleReason::Failed => "has lost its storage, and has missed all writes",
            StaleReason::Behind | StaleReason::MaybeDiverged | StaleReason::Diverged => {
                "has missed all writes"
            }
        };
        format!("the replica on node {node} {problem} since {since}")
    }

    /// Converts a rejection into a fault that tells the operator how to proceed.
    #[must_use]
    pub fn replica_fault(&self, set: &ReplicaSet, rejection: Rejection) -> Fault {
        let stale = match rejection {
            Rejection::Stale(stale) => stale,
            Rejection::Obsolete => {
                return Fault::new(
                    FaultCode::WrongState,
                    "the state of the replicas has changed meanwhile",
                )
                .into_retryable();
            }
            Rejection::NotWriter => {
                let writer = self.name_of_node(set.writer);
                return Fault::new(
                    FaultCode::WrongState,
                    format!("only node {writer} may use the disk without its peer"),
                );
            }
        };
        let instance = self.instances.get(&set.instance);
        let is_primary = instance.is_some_and(|instance| instance.primary == stale.node);
        let command = if is_primary { "activate-disks" } else { "failover" };
        let name = instance.map_or("INSTANCE", |instance| instance.name.as_str());
        let current = self.name_of_node(set.peer_of(stale.node).unwrap_or(set.writer));
        let text = format!(
            "{}. Only node {current} has them: bring that node, its storage and its link back. If \
             they are gone for good, `gnt-instance {command} --ignore-consistency {name}` \
             continues without these writes",
            self.describe_stale(stale)
        );
        Fault::new(FaultCode::WrongState, text)
    }

    pub(in crate::state) fn update_replicas(
        &mut self,
        disk: DiskUuid,
        update: &ReplicaUpdate,
        at: Timestamp,
    ) -> Result<(), Fault> {
        let mut set = match (update, self.replicas.get(&disk)) {
            (ReplicaUpdate::Import(set), _) | (_, Some(set)) => set.clone(),
            (_, None) => return Err(not_known_fault("Mirrored disk", &disk.to_string())),
        };
        let outcome = match update {
            ReplicaUpdate::Observe { node, status, seen_after } => {
                set.observe(*node, status, *seen_after, at)
            }
            ReplicaUpdate::HandOver { node, handover } => set.hand_over(*node, *handover, at),
            ReplicaUpdate::Resolve { keep } => {
                set.resolve(*keep, at);
                Ok(())
            }
            ReplicaUpdate::Import(_) => Ok(()),
        };
        outcome.map_err(|rejection| self.replica_fault(&set, rejection))?;
        self.replicas.insert(disk, ReplicaSet { revision: self.revision, ..set });
        Ok(())
    }

    /// Updates the replica sets for one delta. This runs after all deltas of an entry, because a
    /// disk may belong to no instance between two of them.
    pub(in crate::state) fn track_replicas(
        &mut self,
        before: &Self,
        delta: &ConfigDelta,
        at: Timestamp,
    ) {
        let (uuid, is_new_run) = match delta {
            ConfigDelta::InstanceAdd(instance) => (instance.uuid, true),
            ConfigDelta::InstanceRemove { instance } => (*instance, false),
            ConfigDelta::InstanceChange { instance, change, .. } => (
                *instance,
                matches!(
                    change,
                    InstanceChange::Start { .. }
                        | InstanceChange::Restore { .. }
                        | InstanceChange::Move { .. }
                ),
            ),
            _ => return,
        };
        let mirrored_disks = |state: &Self| -> Vec<DiskUuid> {
            let instance =
                state.instances.get(&uuid).filter(|instance| instance.secondary.is_some());
            instance.iter().flat_map(|instance| &instance.disks).map(|disk| disk.uuid).collect()
        };
        let current = mirrored_disks(self);
        for disk in mirrored_disks(before) {
            if !current.contains(&disk) && !self.detached.contains_key(&disk) {
                self.replicas.remove(&disk);
            }
        }
        if let Some(instance) = self.instances.get(&uuid).cloned() {
            for disk in current {
                self.track_disk(&instance, disk, is_new_run, at);
            }
        }
    }

    fn track_disk(&mut self, instance: &Instance, disk: DiskUuid, is_new_run: bool, at: Timestamp) {
        let Some(secondary) = instance.secondary else { return };
        let new = ReplicaSet {
            instance: instance.uuid,
            writer: instance.primary,
            follower: secondary,
            stale: None,
            old_copies: Vec::new(),
            is_fenced: self.wants_replica_fencing(),
            revision: self.revision,
        };
        let set = self.replicas.entry(disk).or_insert(new);
        let has_moved =
            set.instance != instance.uuid || set.peer_of(instance.primary) != Some(secondary);
        if has_moved || (is_new_run && set.writer != instance.primary) {
            set.instance = instance.uuid;
            set.move_to(instance.primary, secondary, at);
            set.revision = self.revision;
        }
    }
}
