//! Which disks a call may change without a guest that tracks its writes.

use super::{
    BackupAction, DumpDirection, ImageAction, NodeCall, ReplicaChange, ReplicaStage, SnapshotAction,
};
use crate::config::Volume;

impl NodeCall {
    /// The disks whose content may differ after this call, apart from what the instance's own guest
    /// writes. If a disk is missing here, its next backup can miss data, so include it if in doubt.
    #[must_use]
    pub fn written_disks(&self) -> Vec<&Volume> {
        // No wildcard arm, so that a new call cannot be forgotten.
        match self {
            Self::DiskCreate(call) => vec![&call.disk],
            Self::DiskRemove(call) => vec![&call.disk],
            Self::DiskWriteImage(call) => vec![&call.disk],
            Self::DiskWipe(call) => vec![&call.disk],
            Self::DiskGrow(call) => vec![&call.disk],
            Self::DiskCopy(call) => vec![&call.disk],
            Self::DiskClone(call) => vec![&call.disk],
            Self::DiskFetch(call) => vec![&call.disk],
            Self::DiskActivate(call) => call.active.then_some(&call.disk).into_iter().collect(),
            Self::DiskSetRole(call) => call.force.then_some(&call.disk).into_iter().collect(),
            Self::DiskChangeReplica(call) => match call.change {
                ReplicaChange::Connect | ReplicaChange::Verify | ReplicaChange::Confirm => vec![],
                _ => vec![&call.disk],
            },
            Self::InstanceSnapshot(call) => match call.action {
                SnapshotAction::Revert { .. } => call.disks.iter().collect(),
                SnapshotAction::Take
                | SnapshotAction::TakeOfCopies
                | SnapshotAction::Check
                | SnapshotAction::Remove => vec![],
            },
            Self::InstanceChangeOwner(call) => call.spec.disks.iter().collect(),
            Self::InstanceCopyDisks(call) => call.disks.iter().map(|(_, copy)| copy).collect(),
            Self::InstanceRunOsScript(call) => call.disks.iter().collect(),
            Self::InstanceRunHelper(call) => {
                let script_disks = call.script.iter().flat_map(|(script, _)| &script.disks);
                script_disks.chain(&call.spec.disks).collect()
            }
            Self::InstanceDump(call) => {
                let is_import = matches!(call.direction, DumpDirection::Import { .. });
                let script_disks = call.script.iter().flat_map(|script| &script.disks);
                script_disks.chain(is_import.then_some(&call.disk)).collect()
            }
            Self::NodeImage(call) => match &call.action {
                ImageAction::Write { disk } => vec![disk],
                _ => vec![],
            },
            Self::NodeBackup(call) => match &call.action {
                BackupAction::Restore { disk, .. } => vec![disk],
                BackupAction::Live(live) => live.disks.iter().map(|(_, disk)| disk).collect(),
                _ => vec![],
            },
            Self::InstanceReplica(call) => match call.stage {
                ReplicaStage::Send(_) => vec![],
                _ => call.disks.iter().collect(),
            },
            Self::DiskRename(_)
            | Self::DiskAwaitSync(_)
            | Self::DiskFence(_)
            | Self::DiskOffer(_)
            | Self::InstanceStart(_)
            | Self::InstanceStop(_)
            | Self::InstanceReboot(_)
            | Self::InstanceAccept(_)
            | Self::InstanceDiscard(_)
            | Self::InstanceMigrate(_)
            | Self::InstanceResizeDisk(_)
            | Self::InstanceHotplug(_)
            | Self::InstanceResume(_)
            | Self::InstanceSavedMemory(_)
            | Self::InstanceLoad(_)
            | Self::InstanceAwaitBoot(_)
            | Self::InstanceMoveChanges(_)
            | Self::InstanceCapture(_)
            | Self::NodeExport(_)
            | Self::NodeFirewall(_)
            | Self::NodeDelay(_)
            | Self::NodeLeave(_)
            | Self::NodeTrust(_)
            | Self::NodeRenewCertificate(_)
            | Self::NodeOob(_)
            | Self::NodeRunHooks(_)
            | Self::NodeRunRestricted(_)
            | Self::NodePowerCycle(_)
            | Self::NodeReportReplicas(_)
            | Self::StorageModify(_)
            | Self::StorageRepair(_) => vec![],
        }
    }
}
