//! Decides which steps outdate the saved memory of a suspended instance.
//!
//! The state forgets that memory in the entry that begins such a step, so it is never loaded with
//! other disks or on another node. The same rule refuses a plan before it gets that far.

use std::sync::Arc;

use gantry_model::config::{AdminState, Instance, MemoryId};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::messages::{LocalAction, LocalActionKind};
use gantry_model::rpc::calls::NodeCall;
use gantry_model::units::CLOCK_SKEW_MAX;

use crate::state::{ClusterState, busy_instances};

impl ClusterState {
    /// Finds a suspended instance whose memory `steps` outdate, unless they give it up before.
    #[must_use]
    pub fn find_outdated_suspension(&self, steps: &[Step]) -> Option<&Instance> {
        self.suspended_instances().into_iter().find(|instance| is_outdated_by(instance, steps))
    }

    /// Returns those of a node's `saved` memory that nothing needs, and that no job is about to.
    #[must_use]
    pub fn obsolete_memory(
        &self,
        node: NodeUuid,
        mut saved: Vec<(InstanceUuid, MemoryId)>,
    ) -> Vec<(InstanceUuid, MemoryId)> {
        if saved.is_empty() {
            return saved;
        }
        let busy = busy_instances(self);
        saved.retain(|(uuid, memory)| {
            self.instances.get(uuid).is_none_or(|instance| {
                !busy.contains(&instance.name)
                    && instance.saved_memory().all(|needed| needed != (node, *memory))
            })
        });
        saved
    }

    /// Whether a guest that `node` has started without the master may have changed the disks of a
    /// suspended instance. The primary node refuses such a start while it has the memory.
    #[must_use]
    pub fn local_start_outdates_memory(&self, node: NodeUuid, action: &LocalAction) -> bool {
        let Some(instance) = self.instances.get(&action.instance) else { return false };
        let reaches_disks =
            instance.disk_template.is_reachable_everywhere() || instance.secondary == Some(node);
        let started_us = action.at.0.saturating_add(CLOCK_SKEW_MAX.0 * 1000);
        action.kind == LocalActionKind::Start
            && node != instance.primary
            && reaches_disks
            && instance.suspension.is_some_and(|suspension| suspension.since.0 < started_us)
    }

    pub(in crate::state) fn forget_memory_outdated_by(&mut self, call: &NodeCall) {
        let written = call.written_disks().into_iter().map(|disk| disk.instance);
        for uuid in written.chain(executed_instance(call)) {
            let is_outdated = |instance: &Arc<Instance>| {
                instance.suspension.is_some() && call_outdates(instance, call)
            };
            if self.instances.get(&uuid).is_some_and(is_outdated)
                && let Some(instance) = self.instances.get_mut(&uuid)
            {
                Arc::make_mut(instance).suspension = None;
            }
        }
    }
}

fn is_outdated_by(instance: &Instance, steps: &[Step]) -> bool {
    for step in steps {
        let deltas = match &step.action {
            StepAction::Config(deltas) => deltas,
            StepAction::Call { call, .. } if call_outdates(instance, call) => return true,
            _ => continue,
        };
        for delta in deltas {
            if let ConfigDelta::InstanceChange { instance: uuid, change, .. } = delta
                && *uuid == instance.uuid
            {
                if matches!(change, InstanceChange::Suspension(None)) {
                    return false;
                }
                if change_outdates(instance, change) {
                    return true;
                }
            }
        }
    }
    false
}

fn call_outdates(instance: &Instance, call: &NodeCall) -> bool {
    let is_own = |uuid| instance.disks.iter().any(|disk| disk.uuid == uuid);
    executed_instance(call) == Some(instance.uuid)
        || call.written_disks().into_iter().any(|disk| is_own(disk.uuid))
}

/// The instance whose guest may execute after the call, and write to its disks.
fn executed_instance(call: &NodeCall) -> Option<InstanceUuid> {
    match call {
        NodeCall::InstanceStart(call) => Some(call.spec.instance),
        NodeCall::InstanceAccept(call) => Some(call.spec.instance),
        NodeCall::InstanceResume(call) => Some(call.instance),
        _ => None,
    }
}

pub(in crate::state) fn change_outdates(instance: &Instance, change: &InstanceChange) -> bool {
    // No wildcard arm, so that a new change cannot be forgotten.
    match change {
        InstanceChange::Start { .. }
        | InstanceChange::Move { .. }
        | InstanceChange::BeginMigration(_)
        | InstanceChange::Deleted(_) => true,
        // Automatic failover and the watcher rely on being able to boot an instance that is up.
        InstanceChange::AdminState(state) => *state == AdminState::Up,
        // Other parameters become pending changes. A NIC would give up addresses that it still has.
        InstanceChange::Hardware(hardware) => {
            hardware.disks != instance.disks
                || hardware.nics != instance.nics
                || hardware.hvparams.kind() != instance.hypervisor()
        }
        // The calls that go with these say whether the content of a disk changes.
        InstanceChange::DiskSize { .. }
        | InstanceChange::DiskDamage { .. }
        | InstanceChange::Snapshots(_)
        | InstanceChange::AsyncReplica(_)
        | InstanceChange::Os { .. }
        | InstanceChange::Identity(_)
        | InstanceChange::Rename { .. }
        | InstanceChange::Restore { .. }
        | InstanceChange::Suspension(_)
        | InstanceChange::AbandonMigration { .. }
        | InstanceChange::Settings(_)
        | InstanceChange::FormerAddresses(_) => false,
    }
}
