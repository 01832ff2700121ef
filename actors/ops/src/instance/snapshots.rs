//! Helpers for the snapshot opcodes, and the check that protects snapshots from other opcodes.
//!
//! A snapshot is added to the configuration before its storage is created, and removed after its
//! storage is deleted. An interrupted job therefore never leaves unlisted storage behind.

use gantry_engine::state::ClusterState;
use gantry_model::config::{Disk, Instance, Node, Snapshot, SnapshotState};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::rpc::calls::{InstanceSnapshot, MemorySource, SnapshotAction};
use serde::{Deserialize, Serialize};

use crate::{format_names, wrong_state};

/// The plan of a snapshot opcode: the instance before the change, and the snapshot concerned.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct SnapshotPlan {
    pub(crate) instance: Instance,
    pub(crate) snapshot: Snapshot,
}

impl SnapshotPlan {
    pub(crate) fn find(instance: &Instance, name: &str) -> Result<Self, Fault> {
        let Some(snapshot) = instance.snapshots.iter().find(|snapshot| snapshot.name == name)
        else {
            let known =
                format_names(instance.snapshots.iter().map(|snapshot| snapshot.name.clone()));
            let known = known.unwrap_or_else(|| "none".to_owned());
            let text =
                format!("instance {} has no snapshot {name}; it has: {known}", instance.name);
            return Err(Fault::new(FaultCode::UnknownEntity, text));
        };
        Ok(Self { instance: instance.clone(), snapshot: snapshot.clone() })
    }

    /// Fails with `WrongState` unless the primary node has all data of the snapshot.
    pub(crate) fn check_readable(&self) -> Result<(), Fault> {
        match copy::find_defect(&self.instance, &self.snapshot) {
            Some(defect) => Err(wrong_state(format!("instance {}: {defect}", self.instance.name))),
            None => Ok(()),
        }
    }

    /// The call to the primary node.
    pub(crate) fn call(&self, action: SnapshotAction) -> StepAction {
        self.call_on(self.instance.primary, action)
    }

    fn call_on(&self, node: NodeUuid, action: SnapshotAction) -> StepAction {
        let Self { instance, snapshot } = self;
        let disks = instance.volumes_in(snapshot, node);
        let hypervisor = instance.hypervisor();
        let snapshot = snapshot.uuid;
        let memory = instance
            .suspension
            .map_or(MemorySource::Guest, |suspension| MemorySource::Saved(suspension.memory()));
        let saves_memory = action == SnapshotAction::Take && self.snapshot.memory_on.is_some();
        let memory = saves_memory.then_some(memory);
        let call = InstanceSnapshot {
            instance: instance.uuid,
            hypervisor,
            snapshot,
            disks,
            action,
            memory,
        };
        StepAction::call(node, call)
    }

    /// Returns the step that stores `updated` in the configuration.
    pub(crate) fn record_step(&self, updated: Snapshot) -> Step {
        self.store_or_remove_step(Some(updated))
    }

    /// Returns the step that removes the snapshot from the configuration.
    pub(crate) fn forget_step(&self) -> Step {
        self.store_or_remove_step(None)
    }

    fn store_or_remove_step(&self, updated: Option<Snapshot>) -> Step {
        let mut snapshots = self.instance.snapshots.clone();
        let index = snapshots.iter().position(|snapshot| snapshot.uuid == self.snapshot.uuid);
        let verb = if updated.is_some() { "record" } else { "forget" };
        match (index, updated) {
            (Some(index), Some(updated)) => snapshots[index] = updated,
            (Some(index), None) => {
                snapshots.remove(index);
            }
            (None, updated) => snapshots.extend(updated),
        }
        let change = InstanceChange::Snapshots(snapshots);
        let delta =
            ConfigDelta::InstanceChange { instance: self.instance.uuid, expected: None, change };
        Step::new(format!("{verb} snapshot {}", self.snapshot.name), StepAction::change(delta))
    }

    pub(crate) fn mark_step(&self, state: SnapshotState) -> Step {
        self.record_step(Snapshot { state, ..self.snapshot.clone() })
    }
}

fn online_nodes<'a>(state: &'a ClusterState, instance: &Instance) -> Vec<&'a Node> {
    let nodes = instance.nodes().filter_map(|node| state.nodes.get(&node));
    nodes.filter(|node| !node.offline).map(AsRef::as_ref).collect()
}

/// Fails with `WrongState` if any of `disks` has a snapshot, which removing or replacing the disk
/// would destroy.
pub(crate) fn check_no_snapshots<'a>(
    instance: &Instance,
    disks: impl IntoIterator<Item = &'a Disk>,
) -> Result<(), Fault> {
    let ids: Vec<_> = disks.into_iter().map(|disk| disk.uuid).collect();
    let affected = instance
        .snapshots
        .iter()
        .filter(|snapshot| snapshot.disks.iter().any(|id| ids.contains(id)));
    let Some(names) = format_names(affected.map(|snapshot| snapshot.name.clone())) else {
        return Ok(());
    };
    Err(wrong_state(format!(
        "this would lose snapshots of instance {0}: {names}; first remove them with \
         `gnt-instance remove-snapshot {0} NAME`",
        instance.name
    )))
}

pub(crate) mod copy;
pub(crate) mod remove;
pub(crate) mod revert;
pub(crate) mod take;
#[cfg(test)]
mod tests;
pub(crate) mod volumes;
