//! The fake nodes of the test fixture, and the effects of calls on them.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::config::exports::{ExportConfig, FoundExport};
use gantry_model::config::{GuestSpec, MirrorRole, Volume};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{DiskUuid, InstanceUuid, NodeUuid};
use gantry_model::names::NodeName;
use gantry_model::oob::OobAction;
use gantry_model::rpc::calls::{
    BackupAction, DiskActivate, DiskChangeReplica, ImageAction, InstanceMigrate, InstanceResume,
    InstanceStop, NodeCall, NodeExport,
};
use gantry_model::rpc::facts::Fact;
use gantry_model::rpc::report::{GuestReport, GuestState};
use gantry_model::units::MiB;
use gantry_model::verify::{DiskDefect, HealthCheck, HealthReport};

/// The state of all fake nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FakeNodes {
    /// The existing disks, with the replica's role for a mirrored disk.
    pub(crate) disks: BTreeMap<(NodeUuid, DiskUuid), Option<MirrorRole>>,
    /// The actual size of each disk on each node.
    pub(crate) sizes: BTreeMap<(NodeUuid, DiskUuid), MiB>,
    /// Volumes that belong to no instance, by display name.
    pub(crate) volumes: BTreeMap<(NodeUuid, String), MiB>,
    /// The repaired volume groups, and whether the repair was allowed to remove volumes.
    pub(crate) repaired: BTreeMap<String, bool>,
    /// The disk sizes that running guests were notified of.
    pub(crate) guest_disk_sizes: BTreeMap<DiskUuid, MiB>,
    /// Disks that an image was copied onto.
    pub(crate) imaged_disks: BTreeSet<DiskUuid>,
    pub(crate) guests: BTreeMap<InstanceUuid, GuestReport>,
    /// The node of each entry in `guests`.
    pub(crate) guest_nodes: BTreeMap<InstanceUuid, NodeUuid>,
    /// Guests that exist on a node but do not execute: migration targets and migrated sources.
    pub(crate) inactive_guests: BTreeMap<(NodeUuid, InstanceUuid), GuestReport>,
    /// Nodes that were told to leave the cluster.
    pub(crate) departed: BTreeSet<NodeUuid>,
    /// The CA bundle that each node was told to trust.
    pub(crate) trusted_cas: BTreeMap<NodeUuid, String>,
    /// The wiped chunks of disks, by offset.
    pub(crate) wiped: BTreeSet<(DiskUuid, MiB)>,
    /// The CA that signed each renewed node certificate.
    pub(crate) certificate_issuers: BTreeMap<NodeUuid, String>,
    /// Machines that were switched off.
    pub(crate) powered_off: BTreeSet<NodeName>,
    /// Finished exports, by name.
    pub(crate) exports: BTreeMap<(NodeUuid, String), Box<ExportConfig>>,
    /// Per-node replacements for the default health check result, apart from the disks.
    pub(crate) health_reports: BTreeMap<NodeUuid, HealthReport>,
}

impl FakeNodes {
    pub(crate) fn healthy_report() -> HealthReport {
        let version = env!("CARGO_PKG_VERSION").to_owned();
        HealthReport { time: super::NOW, version, ..HealthReport::default() }
    }

    pub(super) fn check_health(&self, node: NodeUuid, health_check: &HealthCheck) -> Fact {
        let defect = |disk: &Volume| match self.size(node, disk) {
            None => Some((disk.uuid, DiskDefect::Missing)),
            Some(size) => (size != disk.size).then_some((disk.uuid, DiskDefect::Size(size))),
        };
        let disks = health_check.disks.iter().filter_map(defect).collect();
        let rest = self.health_reports.get(&node).cloned().unwrap_or_else(Self::healthy_report);
        Fact::HealthReport(Box::new(HealthReport { disks, ..rest }))
    }

    pub(super) fn exports_on(&self, node: NodeUuid) -> Vec<String> {
        self.exports
            .keys()
            .filter(|(location, _)| *location == node)
            .map(|(_, name)| name.clone())
            .collect()
    }

    pub(crate) fn export(&self, node: NodeUuid, path: &str) -> Option<Box<FoundExport>> {
        let config = *self.exports.get(&(node, path.to_owned()))?.clone();
        let dump_bytes = config.dumps().map(|(_, file)| (file.clone(), 1 << 30)).collect();
        Some(Box::new(FoundExport {
            path: path.to_owned(),
            stamp: 1,
            dump_bytes,
            harmless_private: crate::harmless_private(&config),
            config,
            is_signed: false,
        }))
    }

    pub(super) fn guests_on(&self, node: NodeUuid) -> Vec<GuestReport> {
        let on_node = self.guests.iter().filter(|(id, _)| self.guest_nodes.get(id) == Some(&node));
        on_node.map(|(_, guest)| guest.clone()).collect()
    }

    pub(crate) fn call(&mut self, node: NodeUuid, call: &NodeCall) -> Result<(), Fault> {
        let fail = |text: String| Err(Fault::new(FaultCode::EnvironmentError, text));
        match call {
            NodeCall::DiskCreate(call) => {
                let mirrored = call.disk.template().is_mirrored();
                let role = mirrored.then_some(MirrorRole::Secondary);
                self.disks.entry((node, call.disk.uuid)).or_insert(role);
                self.sizes.entry((node, call.disk.uuid)).or_insert(call.disk.size);
            }
            NodeCall::DiskRemove(call) => {
                self.disks.remove(&(node, call.disk.uuid));
                self.sizes.remove(&(node, call.disk.uuid));
                if self.disks.keys().all(|(_, disk)| *disk != call.disk.uuid) {
                    self.imaged_disks.remove(&call.disk.uuid);
                }
            }
            NodeCall::DiskWriteImage(call) => {
                self.check_writable(node, &call.disk)?;
                self.imaged_disks.insert(call.disk.uuid);
            }
            NodeCall::DiskWipe(call) => {
                self.check_writable(node, &call.disk)?;
                self.imaged_disks.remove(&call.disk.uuid);
                self.wiped.insert((call.disk.uuid, call.offset));
            }
            NodeCall::DiskGrow(call) => match self.sizes.get_mut(&(node, call.disk.uuid)) {
                Some(size) => *size = call.disk.size.max(*size),
                None => return fail(format!("disk {} is not there", call.disk.index)),
            },
            NodeCall::DiskRename(call) => {
                let id = (node, call.disk.uuid);
                let from = call.from.to_string();
                match (&call.owner, self.volumes.remove(&(node, from))) {
                    (Some(_), Some(size)) => {
                        self.disks.insert(id, None);
                        self.sizes.insert(id, size);
                    }
                    (None, _) => {
                        self.disks.remove(&id);
                        let size = self.sizes.remove(&id);
                        let key = (node, call.disk.location.to_string());
                        self.volumes.extend(size.map(|size| (key, size)));
                    }
                    (Some(_), None) if self.disks.contains_key(&id) => {}
                    (Some(_), None) => return fail(format!("there is no {}", call.from)),
                }
            }
            NodeCall::InstanceResizeDisk(call) => {
                self.guest_disk_sizes.insert(call.disk.uuid, call.disk.size);
            }
            NodeCall::DiskSetRole(call) => match self.disks.get_mut(&(node, call.disk.uuid)) {
                Some(role) => *role = Some(call.role),
                None => return fail(format!("disk {} is not there", call.disk.index)),
            },
            NodeCall::DiskAwaitSync(call) if !self.disks.contains_key(&(node, call.disk.uuid)) => {
                return fail(format!("disk {} is not there", call.disk.index));
            }
            NodeCall::DiskAwaitSync(_)
            | NodeCall::DiskCopy(_)
            | NodeCall::DiskOffer(_)
            | NodeCall::DiskFetch(_) => {}
            NodeCall::DiskActivate(DiskActivate { disk, .. })
            | NodeCall::DiskChangeReplica(DiskChangeReplica { disk, .. }) => {
                if !self.disks.contains_key(&(node, disk.uuid)) {
                    return fail(format!("disk {} is not there", disk.index));
                }
            }
            NodeCall::InstanceStart(call) => return self.start(node, &call.spec, call.paused),
            NodeCall::InstanceStop(call) => self.stop(node, call),
            NodeCall::InstanceAccept(call) => {
                let shell = guest_report(&call.spec, GuestState::Arriving);
                self.inactive_guests.insert((node, call.spec.instance), shell);
            }
            NodeCall::InstanceMigrate(call) => return self.migrate(node, call),
            NodeCall::InstanceResume(call) => return self.resume(node, call),
            NodeCall::InstanceReboot(call) if !self.guests.contains_key(&call.instance) => {
                return fail("it does not run".into());
            }
            NodeCall::InstanceReboot(_) | NodeCall::NodeDelay(_) | NodeCall::NodeRunHooks(_) => {}
            NodeCall::StorageModify(_)
            | NodeCall::DiskFence(_)
            | NodeCall::NodeReportReplicas(_)
            | NodeCall::InstanceHotplug(_) => {}
            NodeCall::InstanceSnapshot(_) | NodeCall::InstanceCopyDisks(_) => {}
            NodeCall::InstanceRunHelper(call) => {
                for disk in &call.spec.disks {
                    self.check_writable(node, disk)?;
                }
                if self.guests.contains_key(&call.spec.instance) {
                    return fail("a guest runs".into());
                }
            }
            NodeCall::InstanceRunOsScript(_)
            | NodeCall::NodeRunRestricted(_)
            | NodeCall::NodePowerCycle(_) => {}
            NodeCall::NodeExport(NodeExport::Finish { name, config, .. }) => {
                self.exports.insert((node, name.to_string()), config.clone());
            }
            NodeCall::NodeExport(NodeExport::Remove { name, .. }) => {
                self.exports.remove(&(node, name.to_string()));
            }
            NodeCall::NodeImage(call) => match &call.action {
                ImageAction::Write { disk } => {
                    self.check_writable(node, disk)?;
                    self.imaged_disks.insert(disk.uuid);
                }
                ImageAction::Capture { disk } => self.check_writable(node, disk)?,
                _ => {}
            },
            NodeCall::NodeBackup(call) => {
                if let (BackupAction::Restore { disk, .. }, Some(_)) =
                    (&call.action, call.report_after)
                {
                    self.check_writable(node, disk)?;
                }
            }
            NodeCall::NodeExport(_) | NodeCall::InstanceCapture(_) | NodeCall::InstanceDump(_) => {}
            NodeCall::StorageRepair(call) => {
                self.repaired.insert(call.group.clone(), call.remove_volumes);
            }
            NodeCall::NodeLeave(_) => {
                self.departed.insert(node);
            }
            NodeCall::NodeTrust(call) => {
                self.trusted_cas.insert(node, call.bundle.clone());
            }
            NodeCall::NodeRenewCertificate(call) => {
                self.certificate_issuers.insert(node, call.authority.clone());
            }
            NodeCall::NodeOob(call) => match call.action {
                OobAction::PowerOff => drop(self.powered_off.insert(call.about.clone())),
                OobAction::PowerOn => drop(self.powered_off.remove(&call.about)),
                OobAction::Health | OobAction::PowerCycle | OobAction::PowerStatus => {}
            },
        }
        Ok(())
    }

    /// Stops the guest with the call's epoch, or any guest if the call has no epoch.
    fn stop(&mut self, node: NodeUuid, call: &InstanceStop) {
        let instance = call.instance;
        let has_epoch = |report: &GuestReport| call.epoch.is_none_or(|epoch| epoch == report.epoch);
        let is_here = self.guest_nodes.get(&instance) == Some(&node);
        if is_here && self.guests.get(&instance).is_some_and(has_epoch) {
            self.guests.remove(&instance);
            self.guest_nodes.remove(&instance);
        }
        if self.inactive_guests.get(&(node, instance)).is_some_and(has_epoch) {
            self.inactive_guests.remove(&(node, instance));
        }
        self.set_roles(node, &call.disks, MirrorRole::Secondary);
    }

    /// Stops the guest on the source node; the target node then has its memory.
    fn migrate(&mut self, node: NodeUuid, call: &InstanceMigrate) -> Result<(), Fault> {
        let instance = call.instance;
        let fail = |text: &str| Err(Fault::new(FaultCode::EnvironmentError, text));
        let accepted = self.inactive_guests.get(&(call.target, instance));
        if accepted.is_none_or(|report| report.epoch != call.epoch) {
            return fail("nobody accepted it");
        }
        if self.inactive_guests.contains_key(&(node, instance)) {
            return Ok(());
        }
        let Some(old) = self.guests.remove(&instance) else { return fail("it does not run") };
        self.guest_nodes.remove(&instance);
        self.inactive_guests
            .insert((node, instance), GuestReport { state: GuestState::Moved, ..old });
        Ok(())
    }

    /// Resumes a guest on the target or the source of a migration.
    fn resume(&mut self, node: NodeUuid, call: &InstanceResume) -> Result<(), Fault> {
        let instance = call.instance;
        if self.guests.get(&instance).is_some_and(|report| report.epoch == call.epoch) {
            return Ok(());
        }
        let found =
            self.inactive_guests.get(&(node, instance)).filter(|report| report.epoch == call.epoch);
        let Some(found) = found.cloned() else {
            return Err(Fault::new(FaultCode::EnvironmentError, "it is not here"));
        };
        self.inactive_guests.remove(&(node, instance));
        self.guests.insert(instance, GuestReport { state: GuestState::Running, ..found });
        self.guest_nodes.insert(instance, node);
        Ok(())
    }

    /// The report that a node gives about a guest.
    pub(super) fn guest(&self, node: NodeUuid, instance: InstanceUuid) -> Option<&GuestReport> {
        let is_here = self.guest_nodes.get(&instance) == Some(&node);
        let guest = self.guests.get(&instance).filter(|_| is_here);
        guest.or_else(|| self.inactive_guests.get(&(node, instance)))
    }

    /// Kills the node's guests and makes all its replicas secondary.
    pub(crate) fn lose_power(&mut self, node: NodeUuid) {
        self.guests.retain(|id, _| self.guest_nodes.get(id) != Some(&node));
        self.guest_nodes.retain(|_, location| *location != node);
        self.inactive_guests.retain(|(location, _), _| *location != node);
        for ((_, _), role) in self.disks.iter_mut().filter(|((location, _), _)| *location == node) {
            *role = role.map(|_| MirrorRole::Secondary);
        }
    }

    /// The size of a disk, or of a volume that could be adopted as this disk.
    pub(super) fn size(&self, node: NodeUuid, disk: &Volume) -> Option<MiB> {
        let disk_size = self.sizes.get(&(node, disk.uuid));
        disk_size.or_else(|| self.volumes.get(&(node, disk.location.to_string()))).copied()
    }

    /// Checks that a disk exists and is not a secondary replica.
    fn check_writable(&self, node: NodeUuid, disk: &Volume) -> Result<(), Fault> {
        let fail = |text: String| Err(Fault::new(FaultCode::EnvironmentError, text));
        match self.disks.get(&(node, disk.uuid)) {
            None => fail(format!("disk {} is not there", disk.index)),
            Some(Some(MirrorRole::Secondary)) => fail(format!("disk {} only follows", disk.index)),
            Some(_) => Ok(()),
        }
    }

    /// Sets the role of the replicas of a guest that starts or stops.
    fn set_roles(&mut self, node: NodeUuid, disks: &[Volume], role: MirrorRole) {
        for disk in disks {
            if let Some(Some(known)) = self.disks.get_mut(&(node, disk.uuid)) {
                *known = role;
            }
        }
    }

    /// Follows the hypervisor contract: starting a running epoch again succeeds, and starting
    /// another epoch fails while anything of the old one remains.
    fn start(&mut self, node: NodeUuid, spec: &GuestSpec, paused: bool) -> Result<(), Fault> {
        let fail = |text: String| Err(Fault::new(FaultCode::EnvironmentError, text));
        if let Some(existing) = self.guests.get_mut(&spec.instance) {
            if existing.epoch == spec.epoch {
                if !paused {
                    existing.state = GuestState::Running;
                }
                return Ok(());
            }
            return fail(format!("epoch {} is still there", existing.epoch));
        }
        let is_reachable = |location: NodeUuid, disk: &Volume| {
            location == node || disk.template().is_reachable_everywhere()
        };
        let is_missing = |disk: &&Volume| {
            !self
                .disks
                .keys()
                .any(|(location, uuid)| *uuid == disk.uuid && is_reachable(*location, disk))
        };
        if let Some(disk) = spec.disks.iter().find(is_missing) {
            return fail(format!("disk {} is not there", disk.index));
        }
        self.set_roles(node, &spec.disks, MirrorRole::Primary);
        self.guest_nodes.insert(spec.instance, node);
        let state = if paused { GuestState::Paused } else { GuestState::Running };
        self.guests.insert(spec.instance, guest_report(spec, state));
        Ok(())
    }
}

pub(super) fn guest_report(spec: &GuestSpec, state: GuestState) -> GuestReport {
    GuestReport {
        instance: spec.instance,
        name: spec.name.clone(),
        hypervisor: spec.hvparams.kind(),
        state,
        epoch: spec.epoch,
        memory: spec.memory,
        vcpus: spec.vcpus,
        pid: None,
        accelerator: String::new(),
        ends_on_reset: false,
    }
}
