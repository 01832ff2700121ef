//! What is on the nodes of a rig, and what calls do there.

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
use gantry_model::verify::{Checkup, DiskDefect, Examination};

/// What is on the nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Nodes {
    /// Of a replica of a mirrored disk its role.
    pub(crate) disks: BTreeMap<(NodeUuid, DiskUuid), Option<MirrorRole>>,
    /// How large disks are there.
    pub(crate) sizes: BTreeMap<(NodeUuid, DiskUuid), MiB>,
    /// Volumes that belong to no instance, as they are named for people.
    pub(crate) volumes: BTreeMap<(NodeUuid, String), MiB>,
    /// Groups from which missing devices were removed, and whether with volumes.
    pub(crate) repaired: BTreeMap<String, bool>,
    /// How large disks are to guests that were told so.
    pub(crate) seen_sizes: BTreeMap<DiskUuid, MiB>,
    /// Disks that an image was copied onto.
    pub(crate) images: BTreeSet<DiskUuid>,
    pub(crate) guests: BTreeMap<InstanceUuid, GuestReport>,
    /// Where they are.
    pub(crate) places: BTreeMap<InstanceUuid, NodeUuid>,
    /// What is there of guests on other nodes and does not execute: one that is to come, or has
    /// gone.
    pub(crate) shells: BTreeMap<(NodeUuid, InstanceUuid), GuestReport>,
    pub(crate) left: BTreeSet<NodeUuid>,
    /// Authorities that nodes believe, where they were told.
    pub(crate) believed: BTreeMap<NodeUuid, String>,
    /// Parts of disks that were wiped, by where they begin.
    pub(crate) wiped: BTreeSet<(DiskUuid, MiB)>,
    /// The authority of their certificates, where they were renewed.
    pub(crate) certified: BTreeMap<NodeUuid, String>,
    /// Machines that were switched off.
    pub(crate) off: BTreeSet<NodeName>,
    /// Finished exports, by name.
    pub(crate) exports: BTreeMap<(NodeUuid, String), Box<ExportConfig>>,
    /// What nodes find in a checkup besides their disks, where that is not the usual.
    pub(crate) examinations: BTreeMap<NodeUuid, Examination>,
}

impl Nodes {
    pub(crate) fn healthy() -> Examination {
        let version = env!("CARGO_PKG_VERSION").to_owned();
        Examination { time: super::NOW, version, ..Examination::default() }
    }

    pub(super) fn examine(&self, node: NodeUuid, checkup: &Checkup) -> Fact {
        let defect = |disk: &Volume| match self.size(node, disk) {
            None => Some((disk.uuid, DiskDefect::Missing)),
            Some(size) => (size != disk.size).then_some((disk.uuid, DiskDefect::Size(size))),
        };
        let disks = checkup.disks.iter().filter_map(defect).collect();
        let rest = self.examinations.get(&node).cloned().unwrap_or_else(Self::healthy);
        Fact::Examination(Box::new(Examination { disks, ..rest }))
    }

    pub(super) fn exports_on(&self, node: NodeUuid) -> Vec<String> {
        self.exports.keys().filter(|(at, _)| *at == node).map(|(_, name)| name.clone()).collect()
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
        let here = self.guests.iter().filter(|(id, _)| self.places.get(id) == Some(&node));
        here.map(|(_, guest)| guest.clone()).collect()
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
                    self.images.remove(&call.disk.uuid);
                }
            }
            NodeCall::DiskWriteImage(call) => {
                self.writable(node, &call.disk)?;
                self.images.insert(call.disk.uuid);
            }
            NodeCall::DiskWipe(call) => {
                self.writable(node, &call.disk)?;
                self.images.remove(&call.disk.uuid);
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
                        let place = (node, call.disk.location.to_string());
                        self.volumes.extend(size.map(|size| (place, size)));
                    }
                    (Some(_), None) if self.disks.contains_key(&id) => {}
                    (Some(_), None) => return fail(format!("there is no {}", call.from)),
                }
            }
            NodeCall::InstanceResizeDisk(call) => {
                self.seen_sizes.insert(call.disk.uuid, call.disk.size);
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
                let shell = guest_of(&call.spec, GuestState::Arriving);
                self.shells.insert((node, call.spec.instance), shell);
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
                call.spec.disks.iter().try_for_each(|disk| self.writable(node, disk))?;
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
                    self.writable(node, disk)?;
                    self.images.insert(disk.uuid);
                }
                ImageAction::Capture { disk } => self.writable(node, disk)?,
                _ => {}
            },
            NodeCall::NodeBackup(call) => {
                if let (BackupAction::Restore { disk, .. }, Some(_)) =
                    (&call.action, call.report_after)
                {
                    self.writable(node, disk)?;
                }
            }
            NodeCall::NodeExport(_) | NodeCall::InstanceCapture(_) | NodeCall::InstanceDump(_) => {}
            NodeCall::StorageRepair(call) => {
                self.repaired.insert(call.group.clone(), call.remove_volumes);
            }
            NodeCall::NodeLeave(_) => {
                self.left.insert(node);
            }
            NodeCall::NodeTrust(call) => {
                self.believed.insert(node, call.bundle.clone());
            }
            NodeCall::NodeRenewCertificate(call) => {
                self.certified.insert(node, call.authority.clone());
            }
            NodeCall::NodeOob(call) => match call.action {
                OobAction::PowerOff => drop(self.off.insert(call.about.clone())),
                OobAction::PowerOn => drop(self.off.remove(&call.about)),
                OobAction::Health | OobAction::PowerCycle | OobAction::PowerStatus => {}
            },
        }
        Ok(())
    }

    /// Ends the guest of that epoch, or whichever is there.
    fn stop(&mut self, node: NodeUuid, call: &InstanceStop) {
        let instance = call.instance;
        let meant = |report: &GuestReport| call.epoch.is_none_or(|epoch| epoch == report.epoch);
        let is_here = self.places.get(&instance) == Some(&node);
        if is_here && self.guests.get(&instance).is_some_and(meant) {
            self.guests.remove(&instance);
            self.places.remove(&instance);
        }
        if self.shells.get(&(node, instance)).is_some_and(meant) {
            self.shells.remove(&(node, instance));
        }
        self.use_disks(node, &call.disks, MirrorRole::Secondary);
    }

    /// The guest stops here, and the other node has its memory.
    fn migrate(&mut self, node: NodeUuid, call: &InstanceMigrate) -> Result<(), Fault> {
        let instance = call.instance;
        let fail = |text: &str| Err(Fault::new(FaultCode::EnvironmentError, text));
        let accepted = self.shells.get(&(call.target, instance));
        if accepted.is_none_or(|report| report.epoch != call.epoch) {
            return fail("nobody accepted it");
        }
        if self.shells.contains_key(&(node, instance)) {
            return Ok(());
        }
        let Some(old) = self.guests.remove(&instance) else { return fail("it does not run") };
        self.places.remove(&instance);
        self.shells.insert((node, instance), GuestReport { state: GuestState::Moved, ..old });
        Ok(())
    }

    /// One that has arrived executes, or one that was to leave.
    fn resume(&mut self, node: NodeUuid, call: &InstanceResume) -> Result<(), Fault> {
        let instance = call.instance;
        if self.guests.get(&instance).is_some_and(|report| report.epoch == call.epoch) {
            return Ok(());
        }
        let found = self.shells.get(&(node, instance)).filter(|it| it.epoch == call.epoch);
        let Some(found) = found.cloned() else {
            return Err(Fault::new(FaultCode::EnvironmentError, "it is not here"));
        };
        self.shells.remove(&(node, instance));
        self.guests.insert(instance, GuestReport { state: GuestState::Running, ..found });
        self.places.insert(instance, node);
        Ok(())
    }

    /// What a node says of a guest.
    pub(super) fn guest(&self, node: NodeUuid, instance: InstanceUuid) -> Option<&GuestReport> {
        let here = self.places.get(&instance) == Some(&node);
        let guest = self.guests.get(&instance).filter(|_| here);
        guest.or_else(|| self.shells.get(&(node, instance)))
    }

    /// What runs on a node ends, and no replica of a disk there is used.
    pub(crate) fn lose_power(&mut self, node: NodeUuid) {
        self.guests.retain(|id, _| self.places.get(id) != Some(&node));
        self.places.retain(|_, place| *place != node);
        self.shells.retain(|(at, _), _| *at != node);
        for ((_, _), role) in self.disks.iter_mut().filter(|((at, _), _)| *at == node) {
            *role = role.map(|_| MirrorRole::Secondary);
        }
    }

    /// How large a disk is, or a volume that could become one.
    pub(super) fn size(&self, node: NodeUuid, disk: &Volume) -> Option<MiB> {
        let own = self.sizes.get(&(node, disk.uuid));
        own.or_else(|| self.volumes.get(&(node, disk.location.to_string()))).copied()
    }

    /// Whether a disk is there to be written to.
    fn writable(&self, node: NodeUuid, disk: &Volume) -> Result<(), Fault> {
        let fail = |text: String| Err(Fault::new(FaultCode::EnvironmentError, text));
        match self.disks.get(&(node, disk.uuid)) {
            None => fail(format!("disk {} is not there", disk.index)),
            Some(Some(MirrorRole::Secondary)) => fail(format!("disk {} only follows", disk.index)),
            Some(_) => Ok(()),
        }
    }

    /// Replicas of disks get a role with the guest that uses them, or did.
    fn use_disks(&mut self, node: NodeUuid, disks: &[Volume], role: MirrorRole) {
        for disk in disks {
            if let Some(Some(known)) = self.disks.get_mut(&(node, disk.uuid)) {
                *known = role;
            }
        }
    }

    /// As the contract of hypervisors has it: an epoch that runs is left alone, another one is
    /// refused as long as anything is left of it.
    fn start(&mut self, node: NodeUuid, spec: &GuestSpec, paused: bool) -> Result<(), Fault> {
        let fail = |text: String| Err(Fault::new(FaultCode::EnvironmentError, text));
        if let Some(held) = self.guests.get_mut(&spec.instance) {
            if held.epoch == spec.epoch {
                if !paused {
                    held.state = GuestState::Running;
                }
                return Ok(());
            }
            return fail(format!("epoch {} is still there", held.epoch));
        }
        let sees = |at: NodeUuid, disk: &Volume| at == node || disk.template().is_everywhere();
        let lacks = |disk: &&Volume| {
            !self.disks.keys().any(|(at, uuid)| *uuid == disk.uuid && sees(*at, disk))
        };
        if let Some(disk) = spec.disks.iter().find(lacks) {
            return fail(format!("disk {} is not there", disk.index));
        }
        self.use_disks(node, &spec.disks, MirrorRole::Primary);
        self.places.insert(spec.instance, node);
        let state = if paused { GuestState::Paused } else { GuestState::Running };
        self.guests.insert(spec.instance, guest_of(spec, state));
        Ok(())
    }
}

pub(super) fn guest_of(spec: &GuestSpec, state: GuestState) -> GuestReport {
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
