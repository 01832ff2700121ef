//! The requests that the members of a project may make.
//!
//! This is an allowlist. Each check copies the fields that it has examined into an opcode with
//! default values, and compares that with the request, or it names every field in a pattern. A new
//! field is therefore never allowed by accident.

use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_model::accounts::{Project, Right, UserName};
use gantry_model::config::bin::Deletion;
use gantry_model::config::drills::drill_copy_name;
use gantry_model::config::firewall::AntiSpoof;
use gantry_model::config::images::image_name_of;
use gantry_model::config::{
    AdminState, DetachedDisk, DiskTemplate, FirmwareDisk, Instance, NicMode, SettingChanges,
    cloud_init,
};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::DiskUuid;
use gantry_model::names::{InstanceName, ProjectName};
use gantry_model::opcodes::{
    BackupRestoreDisks, DeviceAction, DeviceChange, DeviceRef, DiskPurge, DiskRequest, DiskValues,
    InstanceCreate, InstanceGrowDisk, InstanceReboot, InstanceReinstall, InstanceRemove,
    InstanceRemoveSnapshot, InstanceRevertSnapshot, InstanceSetParams, InstanceShutdown,
    InstanceStartup, InstanceTakeSnapshot, InstanceUndelete, IpChoice, NicRequest, OpCode,
};
use gantry_model::params::{CDROM_PARAMS, CdMedium, HypervisorKind, ParamRef};
use gantry_model::units::{Millis, Seconds};
use serde::Serialize;
use serde_json::json;

use crate::steps::guest;

/// The longest shutdown timeout. A guest that ignores the request blocks cluster-wide jobs for that
/// long.
const SHUTDOWN_TIMEOUT_MAX: Millis = Millis(300_000);

/// The start order and the rate limits affect other instances, so they are not included.
const SETTINGS: [&str; 5] =
    ["notes", "protected", "snapshot_schedule", "snapshot_keep", "snapshot_time_zone"];

const BACKEND_PARAMETERS: [&str; 3] = ["vcpus", "maxmem", "minmem"];

/// Checks that `user` may request `op` in `project`.
///
/// # Errors
/// `Forbidden` with the first thing that is not allowed, or `WrongState` if it is only allowed for
/// a stopped instance.
pub fn check_member_request(
    state: &ClusterState,
    project: &ProjectName,
    user: &UserName,
    op: &OpCode,
) -> Result<(), Fault> {
    let needed = match op {
        OpCode::InstanceQueryData(_) => Right::Read,
        OpCode::InstanceStartup(op) if op.hvparams.is_empty() => Right::Operate,
        OpCode::InstanceShutdown(_) | OpCode::InstanceReboot(_) => Right::Operate,
        _ => Right::Manage,
    };
    // A token can confine a user with a right for the whole cluster to a project.
    let everywhere = state.accounts.users.get(user).and_then(|user| user.right);
    let has_right = |settings: &&Project| {
        settings.members.get(user).map(|role| role.right()).max(everywhere) >= Some(needed)
    };
    match state.accounts.projects.get(project).filter(has_right) {
        Some(settings) => Rules { state, name: project, project: settings }.check(op),
        None => Err(forbidden(format!(
            "{user} lacks the right {} in project {project}",
            needed.as_str()
        ))),
    }
}

struct Rules<'a> {
    state: &'a ClusterState,
    name: &'a ProjectName,
    project: &'a Project,
}

impl Rules<'_> {
    fn check(&self, op: &OpCode) -> Result<(), Fault> {
        if let OpCode::InstanceCreate(op) = op {
            return self.check_creation(op);
        }
        if let OpCode::DiskPurge(DiskPurge { disk_uuid, ignore_failures: false }) = op {
            return self.find_deleted_disk(disk_uuid.parse().ok()).map(drop);
        }
        let not_allowed = || forbidden(format!("members cannot submit {}", op.op_id()));
        let instance = match &op.clone().referenced_names().instances[..] {
            [name] => self.find_instance(name)?,
            _ => return Err(not_allowed()),
        };
        let instance_name = instance.name.clone();
        match op {
            OpCode::InstanceQueryData(_) => Ok(()),
            OpCode::InstanceSetParams(op) => self.check_modification(op, instance),
            OpCode::InstanceReinstall(op) => self.check_reinstallation(op, instance),
            OpCode::InstanceUndelete(InstanceUndelete {
                instance_name: _,
                new_name: None,
                start: _,
            }) => {
                let deleted = instance.deleted.as_ref().ok_or_else(not_allowed)?;
                self.check_deleted_by_member(&deleted.deletion)?;
                let mut networks =
                    deleted.nics.iter().filter_map(|nic| self.state.networks.get(&nic.network?));
                if networks.any(|network| !self.project.networks.contains(&network.name)) {
                    return Err(forbidden("it has a network that its project may not use"));
                }
                self.check_not_reserved(&deleted.name)
            }
            OpCode::InstanceStartup(op) => {
                check_names(op.hvparams.names(), &["cdrom_boot_once"])?;
                let hvparams = op.hvparams.clone();
                check_same(op, &InstanceStartup { hvparams, ..InstanceStartup::new(instance_name) })
            }
            OpCode::InstanceShutdown(op) => {
                let timeout = check_timeout(op.timeout)?;
                let discard_memory = op.discard_memory;
                let default = InstanceShutdown::new(instance_name);
                check_same(op, &InstanceShutdown { timeout, discard_memory, ..default })
            }
            OpCode::InstanceReboot(InstanceReboot {
                instance_name: _,
                reboot_type: _,
                shutdown_timeout,
                ignore_secondaries: false,
            })
            | OpCode::InstanceRemove(InstanceRemove {
                instance_name: _,
                shutdown_timeout,
                ignore_failures: false,
                serial: _,
                use_bin: _,
            }) => check_timeout(*shutdown_timeout).map(drop),
            OpCode::InstanceGrowDisk(InstanceGrowDisk {
                instance_name: _,
                disk: _,
                amount: _,
                absolute: _,
                wait_for_sync: true,
                ignore_ipolicy: false,
            })
            | OpCode::InstanceTakeSnapshot(InstanceTakeSnapshot {
                instance_name: _,
                snapshot_name: _,
                scheduled: false,
                // No quota covers the node's own file system.
                with_memory: false,
            })
            | OpCode::InstanceRevertSnapshot(InstanceRevertSnapshot {
                instance_name: _,
                snapshot_name: _,
                without_memory: _,
            })
            | OpCode::InstanceRemoveSnapshot(InstanceRemoveSnapshot {
                instance_name: _,
                snapshot_name: _,
                ignore_failures: false,
                scheduled: false,
            }) => Ok(()),
            // Without a source, the unit only accepts a backup of the instance's own disks.
            OpCode::BackupRestoreDisks(BackupRestoreDisks {
                instance_name: _,
                repository: _,
                source: None,
                backup: _,
                disks: _,
            }) => Ok(()),
            _ => Err(not_allowed()),
        }
    }

    fn find_instance(&self, name: &InstanceName) -> Result<&Instance, Fault> {
        match self.state.find_instance(name.as_str()) {
            Ok(instance) if instance.settings.project.as_ref() == Some(self.name) => Ok(instance),
            _ => Err(forbidden(format!("project {} has no instance {name}", self.name))),
        }
    }

    fn find_deleted_disk(&self, uuid: Option<DiskUuid>) -> Result<&DetachedDisk, Fault> {
        let found = uuid.and_then(|uuid| self.state.detached.get(&uuid));
        match found.filter(|disk| self.state.project_of_deleted_disk(disk) == Some(self.name)) {
            Some(disk) => Ok(disk),
            None => Err(forbidden(format!("project {} has no such disk in the bin", self.name))),
        }
    }

    /// An administrator may have deleted it to take it away from the members.
    fn check_deleted_by_member(&self, deletion: &Deletion) -> Result<(), Fault> {
        if deletion.by.project() == Some(self.name) {
            return Ok(());
        }
        Err(forbidden("members can only restore what a member has deleted"))
    }

    fn check_disk_restoration(
        &self,
        change: &DeviceChange<DiskValues>,
        instance: &Instance,
    ) -> Result<(), Fault> {
        let detached = self.find_deleted_disk(change.values.uuid)?;
        detached.deletion.iter().try_for_each(|deletion| self.check_deleted_by_member(deletion))?;
        if detached.disk.instance != instance.uuid {
            return Err(forbidden("members can only restore a disk to the instance that had it"));
        }
        check_same(change, &DeviceChange::attachment(detached.disk.uuid, detached.disk.index))
    }

    fn check_creation(&self, op: &InstanceCreate) -> Result<(), Fault> {
        let cluster = guest::cluster(self.state)?;
        self.check_new_name(&op.instance_name)?;
        // Containers share the node's kernel, and Xen's boot loaders parse the disk on the node.
        let default = cluster.enabled_hypervisors.first().copied();
        let is_fake = default == Some(HypervisorKind::Fake) && op.hypervisor.or(default) == default;
        if op.hypervisor.or(default) != Some(HypervisorKind::Kvm) && !is_fake {
            return Err(forbidden("members can only use the hypervisor kvm"));
        }
        let from_profile = op.profile.map_or(&[][..], |profile| profile.parameters());
        for (name, value) in op.hvparams.iter() {
            if !["firmware", "tpm"].contains(&name) && !from_profile.contains(&(name, value)) {
                let ParamRef::Text(text) = value else {
                    return Err(forbidden(format!("members cannot set {name}")));
                };
                self.check_hypervisor_parameter(name, text)?;
            }
        }
        check_names(op.beparams.rows().into_keys(), &BACKEND_PARAMETERS)?;
        let settings = op.settings.clone().unwrap_or_default();
        if settings.project().as_ref() != Some(self.name) {
            return Err(forbidden(format!("the instance must be in project {}", self.name)));
        }
        check_names(settings.names().filter(|name| *name != "project"), &SETTINGS)?;
        if op.os_type.is_some() || !op.osparams.is_empty() {
            self.check_os(op.os_type.as_deref().unwrap_or_default(), &op.osparams)?;
        }
        op.disks.iter().try_for_each(check_first_disk)?;
        op.nics.iter().try_for_each(|nic| self.check_nic(nic))?;

        let template =
            self.project.disk_template.or(cluster.enabled_disk_templates.first().copied());
        let template = template.filter(|_| !op.disks.is_empty()).unwrap_or(DiskTemplate::Diskless);
        let examined = op.clone();
        let allowed = InstanceCreate {
            disks: examined.disks,
            nics: examined.nics,
            hypervisor: examined.hypervisor,
            hvparams: examined.hvparams,
            beparams: examined.beparams,
            profile: examined.profile,
            boot_cdrom: examined.boot_cdrom,
            os_type: examined.os_type,
            osparams: examined.osparams,
            no_install: examined.no_install,
            start: examined.start,
            settings: examined.settings,
            ..InstanceCreate::new(examined.instance_name, template)
        };
        check_same(op, &allowed)
    }

    /// Refuses a name that commands could take for another instance. One that another project has
    /// in the bin is taken too, because its members cannot restore it under a new name.
    fn check_new_name(&self, name: &InstanceName) -> Result<(), Fault> {
        let is_taken = match self.state.find_instance(name.as_str()) {
            Err(fault) => fault.code != FaultCode::UnknownEntity,
            Ok(_) => true,
        };
        let is_in_other_bin = self.state.deleted_instances().into_iter().any(|instance| {
            instance.deleted.as_ref().is_some_and(|deleted| deleted.name == *name)
                && instance.settings.project.as_ref() != Some(self.name)
        });
        if is_taken || is_in_other_bin {
            return Err(name_not_available(name));
        }
        self.check_not_reserved(name)
    }

    /// Refuses a name that commands and background tasks could take for another kind of object.
    fn check_not_reserved(&self, name: &InstanceName) -> Result<(), Fault> {
        let after_first_label =
            name.as_str().split_once('.').and_then(|(_, rest)| rest.parse().ok());
        let is_for_drill =
            after_first_label.and_then(|rest| drill_copy_name(&rest)).as_ref() == Some(name);
        // cloud-init and the DNS of private networks would give the guest that host name.
        let nodes = self.state.nodes.values().map(|node| node.name.as_str());
        let mut hosts = nodes.chain(self.state.cluster.iter().map(|cluster| cluster.name.as_str()));
        let is_host = hosts.any(|host| {
            host.strip_prefix(name.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        });
        if is_for_drill || is_host || name.as_str().parse::<uuid::Uuid>().is_ok() {
            return Err(name_not_available(name));
        }
        Ok(())
    }

    fn check_modification(&self, op: &InstanceSetParams, instance: &Instance) -> Result<(), Fault> {
        for (name, value) in op.hvparams.iter().flatten() {
            self.check_hypervisor_parameter(name, value)?;
        }
        if let Some(changes) = &op.beparams {
            self.check_resizing(changes, instance)?;
        }
        if let Some(parameters) = &op.osparams {
            self.check_os(&instance.os, parameters)?;
        }
        check_names(op.settings.iter().flat_map(SettingChanges::names), &SETTINGS)?;
        check_removals(op, instance)?;
        for change in op.nics.iter().filter(|change| change.action != DeviceAction::Remove) {
            check_appends(change.action, &change.device)?;
            self.check_nic(&change.values)?;
        }
        for change in op.disks.iter().filter(|change| change.action != DeviceAction::Remove) {
            if change.action == DeviceAction::Attach {
                self.check_disk_restoration(change, instance)?;
                continue;
            }
            check_appends(change.action, &change.device)?;
            // It would get the cluster's template instead of the project's.
            if instance.disks.is_empty() {
                return Err(forbidden(
                    "members cannot add a first disk; create an instance with one",
                ));
            }
            let DiskValues { size, name, .. } = change.values.clone();
            if FirmwareDisk::from_name(name.as_deref()).is_some() {
                return Err(forbidden("that name is reserved for the firmware's disk"));
            }
            check_same(&change.values, &DiskValues { size, name, ..DiskValues::default() })?;
        }
        let examined = op.clone();
        let allowed = InstanceSetParams {
            nics: examined.nics,
            disks: examined.disks,
            beparams: examined.beparams,
            hvparams: examined.hvparams,
            osparams: examined.osparams,
            settings: examined.settings,
            use_bin: examined.use_bin,
            ..InstanceSetParams::new(examined.instance_name)
        };
        check_same(op, &allowed)
    }

    /// A running guest keeps its CPUs and memory, but the quota counts the configured ones.
    fn check_resizing(
        &self,
        changes: &BTreeMap<String, String>,
        instance: &Instance,
    ) -> Result<(), Fault> {
        check_names(changes.keys(), &BACKEND_PARAMETERS)?;
        let mut changed = instance.beparams.clone();
        for (name, value) in changes {
            changed.set(name, value).map_err(|error| guest::param_fault(&error))?;
        }
        let defaults = &guest::cluster(self.state)?.beparams;
        let old = instance.beparams.apply_to(defaults);
        let new = changed.apply_to(defaults);
        // A suspended guest continues with what it had.
        if (instance.admin_state == AdminState::Up || instance.suspension.is_some())
            && (new.vcpus < old.vcpus || new.maxmem < old.maxmem)
        {
            let what = if new.vcpus < old.vcpus { "vcpus" } else { "memory" };
            return Err(crate::wrong_state(format!(
                "stop the instance before you lower its {what}"
            )));
        }
        Ok(())
    }

    fn check_reinstallation(
        &self,
        op: &InstanceReinstall,
        instance: &Instance,
    ) -> Result<(), Fault> {
        self.check_os(op.os_type.as_ref().unwrap_or(&instance.os), &op.osparams)?;
        let allowed = InstanceReinstall {
            instance_name: op.instance_name.clone(),
            os_type: op.os_type.clone(),
            force_variant: false,
            osparams: op.osparams.clone(),
            osparams_private: Default::default(),
            osparams_secret: Default::default(),
            wipe_all_disks: op.wipe_all_disks,
        };
        check_same(op, &allowed)
    }

    /// The scripts of an OS definition run as root on the node, so only images are allowed.
    fn check_os(&self, os: &str, parameters: &BTreeMap<String, String>) -> Result<(), Fault> {
        check_names(parameters.keys(), &cloud_init::PARAMETERS)?;
        match image_name_of(os) {
            Some(image) => self.check_image(image),
            None => Err(forbidden("for members, os must be one of the project's images")),
        }
    }

    fn check_image(&self, image: &str) -> Result<(), Fault> {
        if self.project.images.iter().any(|allowed| allowed.as_str() == image) {
            return Ok(());
        }
        Err(forbidden(format!("project {} may not use the image {image}", self.name)))
    }

    fn check_hypervisor_parameter(&self, name: &str, value: &str) -> Result<(), Fault> {
        if !CDROM_PARAMS.contains(&name) {
            return check_names([name], &["boot_order"]);
        }
        match CdMedium::parse(value) {
            CdMedium::NoDrive | CdMedium::Empty => Ok(()),
            CdMedium::Stored(image) => self.check_image(image),
            CdMedium::Location(_) => {
                Err(forbidden(format!("for members, {name} must be one of the project's images")))
            }
        }
    }

    /// The request must name its protection, because a node that cannot enforce it then refuses it.
    fn check_nic(&self, nic: &NicRequest) -> Result<(), Fault> {
        let name = nic
            .requested_network()
            .ok_or_else(|| forbidden("for members, interfaces need a network"))?;
        if !self.project.networks.contains(name) {
            return Err(forbidden(format!("project {} may not use the network {name}", self.name)));
        }
        let network = self.state.find_network(name)?;
        let mut links =
            self.state.groups.values().filter_map(|one| one.networks.get(&network.uuid));
        if links.any(|link| link.mode == NicMode::Sriov) {
            return Err(forbidden(format!(
                "network {name} uses SR-IOV, with which a guest could take any IP address; only \
                 an administrator can add such an interface"
            )));
        }
        let has_pool = network.subnet.is_some() || network.subnet6.is_some();
        let allowed = NicRequest {
            network: nic.network.clone(),
            ip: has_pool.then_some(IpChoice::Pool),
            antispoof: Some(if has_pool { AntiSpoof::Ip } else { AntiSpoof::Mac }),
            ..NicRequest::default()
        };
        check_same(nic, &allowed)
    }
}

/// Checks a disk of a new instance. The master has added the firmware disks by now.
fn check_first_disk(disk: &DiskRequest) -> Result<(), Fault> {
    let mut ext_params = disk.ext_params.clone();
    ext_params
        .retain(|name, value| disk.is_firmware() && name == "access" && value == "kernelspace");
    let name = disk.name.clone();
    check_same(disk, &DiskRequest { size: disk.size, name, ext_params, ..DiskRequest::default() })
}

/// A guest can refuse to release a device. It would block its node's jobs until the timeout, and
/// keep an interface whose address and firewall rules the cluster no longer tracks.
fn check_removals(op: &InstanceSetParams, instance: &Instance) -> Result<(), Fault> {
    let mut actions = op
        .nics
        .iter()
        .map(|change| change.action)
        .chain(op.disks.iter().map(|change| change.action));
    if instance.admin_state == AdminState::Up
        && actions.any(|action| action == DeviceAction::Remove)
    {
        return Err(crate::wrong_state(
            "stop the instance before you remove a disk or an interface",
        ));
    }
    Ok(())
}

fn check_appends(action: DeviceAction, device: &DeviceRef) -> Result<(), Fault> {
    if action == DeviceAction::Add && *device == DeviceRef::LAST {
        return Ok(());
    }
    Err(forbidden("members can only append and remove devices"))
}

fn check_timeout(timeout: Seconds) -> Result<Seconds, Fault> {
    if timeout.0 > SHUTDOWN_TIMEOUT_MAX {
        let limit = SHUTDOWN_TIMEOUT_MAX.seconds();
        return Err(forbidden(format!("for members, timeout must be at most {limit} s")));
    }
    Ok(timeout)
}

fn check_names(
    names: impl IntoIterator<Item = impl AsRef<str>>,
    allowed: &[&str],
) -> Result<(), Fault> {
    match names.into_iter().find(|name| !allowed.contains(&name.as_ref())) {
        Some(name) => Err(forbidden(format!("members cannot set {}", name.as_ref()))),
        None => Ok(()),
    }
}

/// Fails unless the two are equal, and names the first field that differs.
fn check_same<T: PartialEq + Serialize>(requested: &T, allowed: &T) -> Result<(), Fault> {
    if requested == allowed {
        return Ok(());
    }
    let sides = [json!(requested), json!(allowed)];
    let mut fields =
        sides.iter().filter_map(|side| side.as_object()).flat_map(|fields| fields.keys());
    let field = fields.find(|field| sides[0][field] != sides[1][field]);
    Err(forbidden(format!("members cannot set {}", field.map_or("secrets", String::as_str))))
}

fn name_not_available(name: &InstanceName) -> Fault {
    let text = format!("the name {name} is not available; choose another one");
    Fault::new(FaultCode::AlreadyExists, text)
}

fn forbidden(text: impl Into<String>) -> Fault {
    Fault::new(FaultCode::Forbidden, text)
}
