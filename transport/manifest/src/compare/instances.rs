//! Compares an instance with its description.
//!
//! `node`, `secondary_node` and `group` only place a new instance. Afterwards the cluster moves it
//! as it needs to, and that is no difference.

use std::collections::BTreeSet;

use gantry_api as api;
use gantry_model::config::cloud_init::SSH_KEYS;
use gantry_model::config::{AdminState, DiskTemplate, Instance};
use gantry_model::names::{InstanceName, ProjectName};
use gantry_model::objects::ObjectRef;
use gantry_model::opcodes::{
    InstanceShutdown, InstanceStartup, OpRequest, PARAMETER_DEFAULT, Precondition,
};
use gantry_model::params::{CDROM_PARAMS, HypervisorKind};
use gantry_model::units::MiB;
use gantry_model::workflows::{ApplyStage, ChangeAction};

use super::devices::{self, Removable};
use super::{Cluster, Findings, check_fixed, joined, or_empty};
use crate::blame::child;
use crate::requests::instances::{self, Current, cdrom_parameter, login_parameters, to_login};
use crate::{InputError, parse, parse_optional};

pub(super) fn check_project(
    wanted: &api::NewInstance,
    required: Option<&ProjectName>,
) -> Result<(), InputError> {
    match required {
        Some(name) if parse_optional("/project", wanted.project.as_ref())?.as_ref() != required => {
            Err(InputError::new("/project", format!("it must be {name}, like the others")))
        }
        _ => Ok(()),
    }
}

pub(super) fn compare(
    cluster: &Cluster<'_>,
    wanted: &api::NewInstance,
    removable: Removable<'_>,
) -> Result<Findings, InputError> {
    let name: InstanceName =
        wanted.name.parse().map_err(|error| InputError::new("/name", error))?;
    check_no_duplicates(wanted)?;
    match cluster.instances.get(name.as_str()) {
        Some(instance) => compare_existing(cluster, wanted, instance, removable),
        None => {
            let op = instances::create(wanted.clone(), &cluster.defaults)?;
            let sizes = op.beparams.apply_to(&cluster.configuration.cluster.beparams);
            let disks = MiB(op.disks.iter().map(|disk| disk.size.0).sum());
            let memory = MiB(sizes.maxmem.into());
            let mut findings = Findings::new(ObjectRef::Instance(name), ChangeAction::Create);
            findings
                .details
                .push(format!("{} CPU(s), {memory} of memory, {disks} of disk", sizes.vcpus));
            findings.add_job(ApplyStage::NewInstances, vec![op.into()]);
            Ok(findings)
        }
    }
}

/// With two values for one thing, each application would change it back and forth.
fn check_no_duplicates(wanted: &api::NewInstance) -> Result<(), InputError> {
    let settings = ("/settings", &wanted.settings);
    let backend = ("/backend_parameters", &wanted.backend_parameters);
    let hypervisor = ("/hypervisor_parameters", &wanted.hypervisor_parameters);
    let os = ("/os_parameters", &wanted.os_parameters);
    let login = wanted.login.as_ref();
    for ((map, parameters), name, field, is_given) in [
        (settings, "project", "project", true),
        (settings, "notes", "notes", wanted.notes.is_some()),
        (settings, "protected", "protected", wanted.protected.is_some()),
        (backend, "vcpus", "vcpus", wanted.vcpus.is_some()),
        (backend, "maxmem", "memory_mib", wanted.memory_mib.is_some()),
        (hypervisor, CDROM_PARAMS[0], "cdrom", wanted.cdrom.is_some()),
        (os, "user", "login", login.is_some_and(|login| login.user.is_some())),
        (os, SSH_KEYS, "login", login.is_some_and(|login| !login.ssh_keys.is_empty())),
        (os, "user-data", "login", login.is_some_and(|login| login.user_data.is_some())),
    ] {
        if is_given && parameters.contains_key(name) {
            return Err(InputError::new(&child(map, name), format!("set it only with {field}")));
        }
    }
    Ok(())
}

fn compare_existing(
    cluster: &Cluster<'_>,
    wanted: &api::NewInstance,
    instance: &Instance,
    removable: Removable<'_>,
) -> Result<Findings, InputError> {
    check_identity(wanted, instance)?;
    let name = &instance.name;
    let mut findings = Findings::new(ObjectRef::Instance(name.clone()), ChangeAction::Update);
    let mut patch = api::InstancePatch::default();
    compare_sizes(cluster, wanted, instance, &mut patch, &mut findings)?;
    compare_hypervisor(cluster, wanted, instance, &mut patch, &mut findings)?;
    compare_os(wanted, instance, &mut patch, &mut findings)?;
    compare_settings(wanted, instance, &mut patch, &mut findings)?;
    compare_tags(wanted, instance, &mut patch, &mut findings);
    let device_ops = devices::compare(cluster, wanted, instance, removable, &mut findings)?;
    let template: Option<DiskTemplate> =
        parse_optional("/disk_template", wanted.disk_template.as_ref())?;
    if let Some(template) = template.filter(|_| !instance.disks.is_empty())
        && findings.differs("disk_template", instance.disk_template, template)
    {
        if device_ops.iter().any(|request| request.op.asks_for_bin()) && cluster.has_bin() {
            let old = instance.disk_template;
            findings
                .details
                .push(format!("to restore a deleted disk, convert back to {old} first"));
        }
        patch.disk_template = Some(template.to_string());
        patch.secondary_node = wanted.secondary_node.clone().filter(|_| template.is_mirrored());
    }
    let is_up = instance.admin_state == AdminState::Up;
    let start = wanted.start.filter(|start| findings.differs("start", is_up, *start));
    if findings.details.is_empty() {
        return Ok(findings);
    }

    let sizes = instance.beparams.apply_to(&cluster.configuration.cluster.beparams);
    let current = Current {
        name: name.clone(),
        memory_min: sizes.minmem,
        memory_max: sizes.maxmem,
        disk_template: instance.disk_template,
        tags: instance.tags.clone(),
    };
    // More can be changed while the guest is stopped.
    let mut ops: Vec<OpRequest> = Vec::new();
    ops.extend((start == Some(false)).then(|| InstanceShutdown::new(name.clone()).into()));
    ops.extend(device_ops);
    ops.extend(instances::update(patch, &current)?);
    ops.extend((start == Some(true)).then(|| InstanceStartup::new(name.clone()).into()));
    for op in &mut ops {
        op.common.expected.push(Precondition::Instance { name: name.clone(), uuid: instance.uuid });
    }
    findings.add_job(ApplyStage::ChangedInstances, ops);
    Ok(findings)
}

fn check_identity(wanted: &api::NewInstance, instance: &Instance) -> Result<(), InputError> {
    let advice = "another one would overwrite the disk, so reinstall the instance first";
    check_fixed("os", Some(&instance.os), wanted.os.as_ref(), advice)?;
    let hypervisor: Option<HypervisorKind> =
        parse_optional("/hypervisor", wanted.hypervisor.as_ref())?;
    check_fixed("hypervisor", Some(instance.hypervisor()), hypervisor, "create another instance")?;
    let word = |profile: api::Profile| format!("{profile:?}").to_lowercase();
    let profile = instance.profile.map(instances::to_profile).map(word);
    check_fixed("profile", profile, wanted.profile.map(word), "set hypervisor_parameters instead")
}

fn compare_sizes(
    cluster: &Cluster<'_>,
    wanted: &api::NewInstance,
    instance: &Instance,
    patch: &mut api::InstancePatch,
    findings: &mut Findings,
) -> Result<(), InputError> {
    let defaults = &cluster.configuration.cluster.beparams;
    let old = instance.beparams.apply_to(defaults);
    patch.vcpus = wanted.vcpus.filter(|new| findings.differs("vcpus", old.vcpus, *new));
    patch.memory_mib =
        wanted.memory_mib.filter(|new| findings.differs("memory_mib", old.maxmem, *new));
    for (name, text) in &wanted.backend_parameters {
        let mut own = instance.beparams.clone();
        let set = if text == PARAMETER_DEFAULT { own.unset(name) } else { own.set(name, text) };
        set.map_err(|error| InputError::new(&child("/backend_parameters", name), error))?;
        let differs = own.apply_to(defaults) != old;
        if differs {
            let old = instance.beparams.rows().remove(name.as_str());
            findings.differs(name, old.as_deref().unwrap_or(PARAMETER_DEFAULT), text);
        }
        // Otherwise the lower limit would follow a change of the memory.
        if differs || (name == "minmem" && patch.memory_mib.is_some()) {
            patch.backend_parameters.insert(name.clone(), text.clone());
        }
    }
    Ok(())
}

fn compare_hypervisor(
    cluster: &Cluster<'_>,
    wanted: &api::NewInstance,
    instance: &Instance,
    patch: &mut api::InstancePatch,
    findings: &mut Findings,
) -> Result<(), InputError> {
    let defaults = &cluster.configuration.cluster.hvparams;
    let cdrom = wanted.cdrom.as_deref().map(cdrom_parameter).transpose()?;
    let cdrom = cdrom.iter().map(|(name, text)| (name, text));
    for (name, text) in wanted.hypervisor_parameters.iter().chain(cdrom) {
        let mut own = instance.hvparams.clone();
        let set = if text == PARAMETER_DEFAULT { own.unset(name) } else { own.set(name, text) };
        set.map_err(|error| InputError::new(&child("/hypervisor_parameters", name), error))?;
        if own != instance.hvparams
            && own.apply_to(defaults) != instance.hvparams.apply_to(defaults)
        {
            let old = instance.hvparams.rows().remove(name.as_str());
            findings.differs(name, old.as_deref().unwrap_or(PARAMETER_DEFAULT), text);
            patch.hypervisor_parameters.insert(name.clone(), text.clone());
        }
    }
    Ok(())
}

fn compare_os(
    wanted: &api::NewInstance,
    instance: &Instance,
    patch: &mut api::InstancePatch,
    findings: &mut Findings,
) -> Result<(), InputError> {
    let mut login = login_parameters(wanted.login.clone())?;
    // The stored keys can have comments and empty lines between them.
    let keys_in = |parameters| to_login(&instance.os, parameters).map(|login| login.ssh_keys);
    if login.contains_key(SSH_KEYS)
        && keys_in(&login).is_some()
        && keys_in(&login) == keys_in(&instance.osparams)
    {
        login.remove(SSH_KEYS);
    }
    for (name, text) in wanted.os_parameters.iter().chain(&login) {
        let old = instance.osparams.get(name).map_or(PARAMETER_DEFAULT, String::as_str);
        if findings.differs(name, old, text) {
            patch.os_parameters.insert(name.clone(), text.clone());
        }
    }
    Ok(())
}

fn compare_settings(
    wanted: &api::NewInstance,
    instance: &Instance,
    patch: &mut api::InstancePatch,
    findings: &mut Findings,
) -> Result<(), InputError> {
    let old = &instance.settings;
    patch.notes = wanted.notes.clone().filter(|new| findings.differs("notes", &old.notes, new));
    patch.protected =
        wanted.protected.filter(|new| findings.differs("protected", old.protected, *new));
    if let Some(text) = &wanted.project {
        let new = (!text.is_empty()).then(|| parse::<ProjectName>("/project", text)).transpose()?;
        if findings.differs("project", or_empty(old.project.as_ref()), or_empty(new)) {
            patch.project = Some(text.clone());
        }
    }
    for (name, text) in &wanted.settings {
        let mut new = old.clone();
        new.set(name, text).map_err(|error| InputError::new(&child("/settings", name), error))?;
        if new != *old {
            let old = old.rows().remove(name.as_str());
            findings.differs(name, old.as_deref().unwrap_or(PARAMETER_DEFAULT), text);
            patch.settings.insert(name.clone(), text.clone());
        }
    }
    Ok(())
}

/// The tags in which repairs keep their state are not the description's to remove.
fn compare_tags(
    wanted: &api::NewInstance,
    instance: &Instance,
    patch: &mut api::InstancePatch,
    findings: &mut Findings,
) {
    let Some(tags) = &wanted.tags else { return };
    let new = BTreeSet::from_iter(tags);
    let kept = instance.tags.iter().filter(|tag| !is_repair_state(tag) || new.contains(tag));
    let old = BTreeSet::from_iter(kept);
    if old != new {
        findings.differs("tags", joined(&old), joined(&new));
        patch.add_tags = new.difference(&old).map(ToString::to_string).collect();
        patch.remove_tags = old.difference(&new).map(ToString::to_string).collect();
    }
}

pub(crate) fn is_repair_state(tag: &str) -> bool {
    let rest = tag.strip_prefix("ganeti:watcher:autorepair:").unwrap_or_default();
    rest.starts_with("pending:") || rest.starts_with("result:")
}
