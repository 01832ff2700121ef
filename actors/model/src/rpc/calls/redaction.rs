//! Removal of secrets from node calls before they are displayed or stored.

use super::{BackupAction, Hotplug, ImageAction, InstanceRunOsScript, NodeCall, NodeExport};
use crate::config::{DiskLocation, GuestSpec, Volume};
use crate::oob::PowerControl;
use crate::params::{PrivateParams, SecretParams};

fn visit_spec(spec: &mut GuestSpec, mut visit: impl FnMut(&mut PrivateParams)) {
    visit(&mut spec.host_key_seed);
    if let Some(metadata) = &mut spec.metadata {
        visit(&mut metadata.private);
    }
}

impl NodeCall {
    /// Returns a copy without replication secrets and without the values of hidden parameters.
    #[must_use]
    pub fn redacted(&self) -> Self {
        let mut shown = self.clone();
        shown.locations_mut().into_iter().for_each(DiskLocation::redact);
        shown.visit_lasting_private(|private| *private = private.redacted());
        shown.redact_transient_secrets();
        shown
    }

    /// Redacts the values that must never be stored. The master resends them whenever it repeats
    /// the call. Values that a guest needs to start without a master are kept.
    pub fn redact_transient_secrets(&mut self) {
        self.visit_transient_private(|private| *private = private.redacted());
        if let Some(secret) = self.secret_mut() {
            *secret = secret.redacted().into();
        }
        if let Self::NodeBackup(call) = self {
            *call.repository = call.repository.redacted();
            match &mut call.action {
                BackupAction::ChangeKey(key) => *key = key.redacted().into(),
                BackupAction::Copy { from } => **from = from.redacted(),
                _ => {}
            }
        }
    }

    /// The secret parameters of the call's OS script.
    pub fn secret_mut(&mut self) -> Option<&mut SecretParams> {
        self.script_mut().map(|call| &mut call.secret)
    }

    /// Visits all private parameters, and the secrets of a move between clusters.
    pub fn visit_private(&mut self, mut visit: impl FnMut(&mut PrivateParams)) {
        self.visit_lasting_private(&mut visit);
        self.visit_transient_private(visit);
    }

    /// Visits the private parameters that the node needs only during the call.
    fn visit_transient_private(&mut self, mut visit: impl FnMut(&mut PrivateParams)) {
        if let Some(script) = self.script_mut() {
            visit(&mut script.private);
        }
        match self {
            Self::NodeExport(NodeExport::Finish { config, .. }) => visit(&mut config.private),
            Self::NodeExport(NodeExport::OfferCrossCluster { secret, config, .. }) => {
                visit(secret);
                visit(&mut config.private);
            }
            Self::NodeOob(call) => {
                if let PowerControl::Agent(agent) = &mut call.control {
                    visit(&mut agent.secrets);
                }
            }
            Self::InstanceDump(call) => {
                if let Some(handshake) = &mut call.foreign {
                    visit(handshake);
                }
            }
            Self::NodeBackup(call) => {
                if let BackupAction::Create(new) = &mut call.action {
                    visit(&mut new.description.private);
                }
            }
            Self::InstanceRunHelper(call) => visit_spec(&mut call.spec, visit),
            _ => {}
        }
    }

    /// Visits the private parameters that the node keeps for as long as the guest runs.
    fn visit_lasting_private(&mut self, visit: impl FnMut(&mut PrivateParams)) {
        if let Self::InstanceStart(super::InstanceStart { spec, .. })
        | Self::InstanceChangeOwner(super::InstanceChangeOwner { spec, .. })
        | Self::InstanceLoad(super::InstanceLoad { spec, .. })
        | Self::InstanceAccept(super::InstanceAccept { spec, .. }) = self
        {
            visit_spec(spec, visit);
        }
    }

    fn script_mut(&mut self) -> Option<&mut InstanceRunOsScript> {
        match self {
            Self::InstanceRunOsScript(call) => Some(call),
            Self::InstanceDump(call) => call.script.as_deref_mut(),
            Self::InstanceRunHelper(call) => call.script.as_mut().map(|(script, _)| &mut **script),
            _ => None,
        }
    }

    /// The locations of all disks that the call refers to.
    pub fn locations_mut(&mut self) -> Vec<&mut DiskLocation> {
        // No wildcard arm, so that a new call cannot be forgotten.
        let volumes: Vec<&mut Volume> = match self {
            Self::DiskRename(call) => return vec![&mut call.disk.location, &mut call.from],
            Self::DiskCopy(call) => vec![&mut call.disk, &mut call.from],
            Self::DiskClone(call) => vec![&mut call.disk, &mut call.from],
            Self::DiskFence(call) => vec![&mut call.disk],
            Self::DiskOffer(call) => vec![&mut call.disk],
            Self::DiskFetch(call) => vec![&mut call.disk],
            Self::DiskCreate(call) => vec![&mut call.disk],
            Self::DiskRemove(call) => vec![&mut call.disk],
            Self::DiskWriteImage(call) => vec![&mut call.disk],
            Self::DiskWipe(call) => vec![&mut call.disk],
            Self::DiskGrow(call) => vec![&mut call.disk],
            Self::DiskActivate(call) => vec![&mut call.disk],
            Self::DiskSetRole(call) => vec![&mut call.disk],
            Self::DiskChangeReplica(call) => vec![&mut call.disk],
            Self::DiskAwaitSync(call) => vec![&mut call.disk],
            Self::InstanceResizeDisk(call) => vec![&mut call.disk],
            Self::InstanceStart(call) => call.spec.disks.iter_mut().collect(),
            Self::InstanceAccept(call) => call.spec.disks.iter_mut().collect(),
            Self::InstanceLoad(call) => call.spec.disks.iter_mut().collect(),
            Self::InstanceChangeOwner(call) => call.spec.disks.iter_mut().collect(),
            Self::InstanceDiscard(call) => call.disks.iter_mut().collect(),
            Self::InstanceStop(call) => call.disks.iter_mut().collect(),
            Self::InstanceMoveChanges(call) => call.disks.iter_mut().collect(),
            Self::InstanceReplica(call) => call.disks.iter_mut().collect(),
            Self::InstanceRunOsScript(call) => call.disks.iter_mut().collect(),
            Self::InstanceRunHelper(call) => {
                let script_disks = call.script.iter_mut().flat_map(|(script, _)| &mut script.disks);
                script_disks.chain(&mut call.spec.disks).collect()
            }
            Self::NodeExport(NodeExport::OfferCrossCluster { disks, .. }) => {
                disks.iter_mut().collect()
            }
            Self::InstanceCapture(call) => {
                call.disks.iter_mut().flat_map(|(disk, snapshot)| [disk, snapshot]).collect()
            }
            Self::InstanceDump(call) => {
                let script_disks = call.script.iter_mut().flat_map(|script| &mut script.disks);
                script_disks.chain([&mut call.disk]).collect()
            }
            Self::InstanceSnapshot(call) => call.disks.iter_mut().collect(),
            Self::InstanceCopyDisks(call) => call.volumes_mut(),
            Self::InstanceHotplug(call) => match &mut call.change {
                Hotplug::AddDisk(disk, _) | Hotplug::RemoveDisk(disk) => vec![disk],
                Hotplug::AddNic { .. } | Hotplug::RemoveNic(_) => Vec::new(),
                Hotplug::Limits(_) => Vec::new(),
                Hotplug::Medium { .. } => Vec::new(),
                Hotplug::Vcpus(_) | Hotplug::Memory(_) | Hotplug::Balloon(_) => Vec::new(),
            },
            Self::NodeImage(call) => match &mut call.action {
                ImageAction::Capture { disk } | ImageAction::Write { disk } => vec![disk],
                _ => Vec::new(),
            },
            Self::NodeBackup(call) => match &mut call.action {
                BackupAction::Create(new) => new.disks.iter_mut().map(|(_, disk)| disk).collect(),
                BackupAction::Restore { disk, .. } => vec![disk],
                BackupAction::Live(live) => live.disks.iter_mut().map(|(_, disk)| disk).collect(),
                _ => Vec::new(),
            },
            Self::InstanceReboot(_)
            | Self::InstanceAwaitBoot(_)
            | Self::InstanceMigrate(_)
            | Self::InstanceResume(_)
            | Self::InstanceSavedMemory(_)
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
            | Self::StorageModify(_)
            | Self::NodeReportReplicas(_)
            | Self::StorageRepair(_) => Vec::new(),
        };
        volumes.into_iter().map(|volume| &mut volume.location).collect()
    }
}
