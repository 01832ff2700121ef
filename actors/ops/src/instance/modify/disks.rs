//! Adds, modifies, removes, attaches and detaches an instance's disks.
//!
//! All disks of an instance have the same template. An instance becomes diskless when it loses its
//! last disk, and then takes the template of the next disk that it gets.

use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_model::config::bin::Deletion;
use gantry_model::config::disks::{
    DiskKind, DiskLocation, NewDisk, PROVIDER, StoragePool, check_ext_params,
};
use gantry_model::config::{
    AdminState, Cluster, DISKS_MAX, Defaults, DetachedDisk, Disk, DiskTemplate, Instance,
};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{DiskUuid, NodeUuid};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::names::{DEVICE_NAME_EXPECTED, is_device_name};
use gantry_model::opcodes::{
    DeviceAction, DeviceChange, DiskRequest, DiskValues, InstanceSetParams, PARAMETER_DEFAULT,
};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::units::MiB;

use super::devices::{format_or_none, resolve_index};
use super::{Plan, disks_only_in};
use crate::instance::checks::nics::device_name;
use crate::instance::create::{check_disk, check_enabled};
use crate::instance::rename::change_disk_owner;
use crate::steps::guest;
use crate::steps::pools;
use crate::{format_names, require_answer, wrong_input, wrong_state};

pub(super) fn check_arguments(op: &InstanceSetParams) -> Result<(), Fault> {
    let has = |action| op.disks.iter().any(|change| change.action == action);
    if has(DeviceAction::Attach) && (has(DeviceAction::Remove) || has(DeviceAction::Detach)) {
        return Err(wrong_input("disks: attach them in one command, and remove them in another"));
    }
    for DeviceChange { action, values, .. } in &op.disks {
        let DiskValues { size, mode, name, vg, metavg, spindles, dev_type, uuid, ext_params } =
            values;
        let is_for_lvm = vg.is_some() || metavg.is_some() || spindles.is_some();
        let is_for_new = size.is_some() || is_for_lvm || dev_type.is_some();
        let problem = match action {
            DeviceAction::Add if size.is_none() => "a new disk needs a size".to_owned(),
            DeviceAction::Attach
                if is_for_new
                    || mode.is_some()
                    || !ext_params.is_empty()
                    || name.is_some() == uuid.is_some() =>
            {
                "attach takes either name= or uuid=, and nothing else".to_owned()
            }
            DeviceAction::Add | DeviceAction::Modify if uuid.is_some() => {
                "uuid= only selects a disk to attach".to_owned()
            }
            DeviceAction::Modify if is_for_new => {
                "only mode and name can change; `gnt-instance grow-disk` changes the size"
                    .to_owned()
            }
            _ if name.as_ref().is_some_and(|name| !is_device_name(name)) => {
                format!("the name is not {DEVICE_NAME_EXPECTED}")
            }
            _ => continue,
        };
        return Err(wrong_input(format!("disks: {problem}")));
    }
    Ok(())
}

/// Returns the lock that serializes attach jobs, so that a detached disk cannot change after a job
/// has looked it up.
pub(super) fn lock(op: &InstanceSetParams) -> Option<(LockName, LockMode)> {
    let attaches = op.disks.iter().any(|change| change.action == DeviceAction::Attach);
    attaches.then(|| (LockName::detached_disks(), LockMode::Exclusive))
}

/// Returns the template of the disks that the opcode creates.
fn new_template(op: &InstanceSetParams, instance: &Instance, cluster: &Cluster) -> DiskTemplate {
    let fits =
        |template: &DiskTemplate| *template != DiskTemplate::Diskless && !template.is_mirrored();
    let default = || cluster.enabled_disk_templates.iter().copied().find(fits);
    let requested = op.disks.iter().find_map(|change| change.values.dev_type);
    let current = instance.disks.first().map(Disk::template);
    requested.or(current).or_else(default).unwrap_or(DiskTemplate::Diskless)
}

fn pool<'a>(values: &'a DiskValues, template: DiskTemplate, cluster: &'a Cluster) -> &'a str {
    values.vg.as_deref().unwrap_or_else(|| (template.rules().pool)(cluster))
}

/// The provider of new `ext` disks: the requested one, or else the first disk's provider.
fn new_provider<'a>(
    op: &'a InstanceSetParams,
    values: &'a DiskValues,
    instance: &'a Instance,
) -> Option<&'a str> {
    let requested =
        values.ext_params.get(PROVIDER).or(op.ext_params.get(PROVIDER)).map(String::as_str);
    requested.or_else(|| instance.disks.first()?.location.provider())
}

/// Returns the space that the new disks need in each pool. Fake disks need none.
fn required_space(
    op: &InstanceSetParams,
    instance: &Instance,
    defaults: Defaults<'_>,
) -> BTreeMap<StoragePool, MiB> {
    let mut needed = BTreeMap::new();
    let template = new_template(op, instance, defaults.cluster);
    let takes_space = template.rules().kind != DiskKind::Fake;
    for change in op.disks.iter().filter(|change| takes_space && change.action == DeviceAction::Add)
    {
        let provider =
            new_provider(op, &change.values, instance).filter(|_| template == DiskTemplate::Ext);
        let chosen = provider.or(change.values.vg.as_deref());
        let pool = StoragePool::for_new_disks(template, chosen, defaults);
        let sum = needed.entry(pool).or_insert(MiB(0));
        sum.0 = sum.0.saturating_add(change.values.size.unwrap_or_default().0);
    }
    needed
}

pub(super) fn queries(
    op: &InstanceSetParams,
    state: &ClusterState,
    instance: &Instance,
) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    let has_parameters = op.disks.iter().any(|change| !change.values.ext_params.is_empty());
    let mut queries =
        Vec::from_iter(has_parameters.then_some((instance.primary, FactQuery::Providers)));
    if op.disks.iter().all(|change| change.action == DeviceAction::Modify) {
        return Ok(queries);
    }
    guest::primary(state, instance)?;
    guest::secondary(state, instance)?;
    queries.extend(guest::other_node_queries(state, instance));
    for pool in required_space(op, instance, guest::defaults(state, instance.primary)?).keys() {
        queries.extend(instance.nodes().map(|node| (node, TypedQuery::free_space(pool).into())));
    }
    Ok(queries)
}

pub(super) fn plan_changes(
    op: &InstanceSetParams,
    state: &ClusterState,
    facts: &Facts,
    plan: &mut Plan,
) -> Result<(), Fault> {
    let defaults = guest::defaults(state, plan.old.primary)?;
    let template = new_template(op, &plan.old, defaults.cluster);
    for (number, change) in (0..).zip(&op.disks) {
        let known: Vec<_> =
            plan.new.disks.iter().map(|disk| (disk.name.as_ref(), disk.uuid.0)).collect();
        let list_index = resolve_index("disk", change, &known)?;
        let values = &change.values;
        // Record that this device changes, whatever the action is.
        plan.touched.push(format!("disk/{list_index}"));
        let (verb, disk) = match change.action {
            DeviceAction::Add => {
                let uuid = DiskUuid(guest::derive_uuid(facts, "disk", number));
                ("add", new_disk(op, values, uuid, list_index, template, &plan.old, defaults)?)
            }
            DeviceAction::Attach => ("attach", attach(values, list_index, state, plan)?),
            DeviceAction::Modify => {
                modify(values, list_index, plan);
                change_provider_parameters(values, list_index, facts, plan)?;
                continue;
            }
            DeviceAction::Remove | DeviceAction::Detach => {
                let deletion =
                    crate::recycle_bin::plan_deletion(state, facts, &plan.old, op.use_bin);
                remove_or_detach(list_index, change.action, deletion, plan)?;
                continue;
            }
        };
        let size = disk.size.0;
        let mode = disk.mode.as_str();
        plan.report_change(format!("disk/{list_index}"), format!("{verb}:size={size},mode={mode}"));
        plan.new.disks.insert(list_index, disk);
    }
    for (index, disk) in (0..).zip(&mut plan.new.disks) {
        disk.index = index;
    }
    update_template(defaults.cluster, plan)?;
    check_disks(op, state, facts, plan)
}

fn modify(values: &DiskValues, list_index: usize, plan: &mut Plan) {
    if let Some(mode) = values.mode {
        plan.new.disks[list_index].mode = mode;
        plan.report_change(format!("disk.mode/{list_index}"), mode.as_str());
    }
    if values.name.is_some() {
        let name = device_name(values.name.as_ref(), None);
        plan.report_change(format!("disk.name/{list_index}"), format_or_none(name.as_ref()));
        plan.new.disks[list_index].name = name;
    }
}

fn change_provider_parameters(
    values: &DiskValues,
    list_index: usize,
    facts: &Facts,
    plan: &mut Plan,
) -> Result<(), Fault> {
    for (key, value) in &values.ext_params {
        let location = &mut plan.new.disks[list_index].location;
        let DiskLocation::Ext { provider, parameters, .. } = location else {
            return Err(wrong_input(format!("disks: only mode and name can change, not {key}")));
        };
        let reports = require_answer(facts, &plan.node, &TypedQuery::providers())?;
        let report = reports.iter().find(|report| report.name == *provider);
        if let Some(warning) = report.and_then(|report| report.warn_if_unlisted(key)) {
            plan.log_lines.push(format!(" - WARNING: {warning}"));
        }
        parameters.retain(|name, _| !name.eq_ignore_ascii_case(key));
        if value != PARAMETER_DEFAULT {
            parameters.insert(key.clone(), value.clone());
        }
        check_ext_params(&location.provider_options()).map_err(wrong_input)?;
        plan.report_change(format!("disk.params:{key}/{list_index}"), value);
    }
    Ok(())
}

/// `deletion` is set if a removed disk goes to the bin.
fn remove_or_detach(
    list_index: usize,
    action: DeviceAction,
    deletion: Option<Deletion>,
    plan: &mut Plan,
) -> Result<(), Fault> {
    let detaches = action == DeviceAction::Detach;
    let deletion = deletion.filter(|_| !detaches);
    let disk = plan.new.disks.remove(list_index);
    let old = &plan.old;
    if detaches || deletion.is_some() {
        if disk.growth.is_some() || old.disks.iter().all(|old_disk| old_disk.uuid != disk.uuid) {
            let text = format!(
                "disk {list_index} cannot be detached or kept while it is being created or grown"
            );
            return Err(wrong_state(text));
        }
        plan.log_lines.push(match deletion {
            Some(_) => format!(" - INFO: `gantry bin restore {}` brings the disk back", disk.uuid),
            None => format!(" - INFO: The detached disk has the UUID {}", disk.uuid),
        });
        let nodes = old.nodes().filter(|_| !disk.template().is_reachable_everywhere()).collect();
        let device = old.machine.devices.disks.get(&disk.stable_id());
        let serial = device.and_then(|device| device.serial.clone());
        plan.detached.push(DetachedDisk {
            disk,
            owner: old.name.clone(),
            nodes,
            serial,
            is_superseded: false,
            deletion,
        });
    }
    plan.report_change(format!("disk/{list_index}"), if detaches { "detach" } else { "remove" });
    Ok(())
}

fn attach(
    values: &DiskValues,
    list_index: usize,
    state: &ClusterState,
    plan: &mut Plan,
) -> Result<Disk, Fault> {
    let DetachedDisk { disk, owner, nodes, .. } = find_detached(values, state)?;
    let old = &plan.old;
    crate::recycle_bin::check_restorable(state, disk)?;
    if disk.damage.is_some() && old.admin_state == AdminState::Up {
        let text = format!(
            "disk {} is lost, partly restored or partly installed, so only a stopped instance can \
             attach it",
            disk.uuid
        );
        return Err(wrong_state(text));
    }
    if plan.attached.contains(&disk.uuid) {
        return Err(wrong_input(format!("disk {} is attached twice", disk.uuid)));
    }
    let other = nodes.iter().copied().find(|node| *node != old.primary);
    let has_other_secondary = plan.new.secondary.is_some_and(|secondary| Some(secondary) != other);
    if !nodes.is_empty() && (!nodes.contains(&old.primary) || has_other_secondary) {
        let names =
            format_names(nodes.iter().map(|node| state.name_of_node(*node))).unwrap_or_default();
        let text = format!(
            "the disk is on {names}, so only an instance there can attach it; move the instance \
             there first"
        );
        return Err(wrong_state(text));
    }
    let index = u32::try_from(list_index).unwrap_or(u32::MAX);
    let mut disk = Disk { instance: old.uuid, index, ..disk.clone() };
    // A disk file stays in its old owner's directory. If it were moved and the node then died, the
    // configuration would point to a path that no longer exists.
    if !disk.template().is_file_based() {
        plan.steps_before.extend(change_disk_owner(old, &mut disk, owner, &old.name));
    }
    plan.attached.push(disk.uuid);
    plan.new.secondary = plan.new.secondary.or(other);
    Ok(disk)
}

/// Gives the attached disks the serial numbers that they had, unless another disk has the same.
pub(super) fn restore_serials(state: &ClusterState, plan: &mut Plan) {
    let devices = &mut plan.new.machine.devices.disks;
    for detached in plan.attached.iter().filter_map(|disk| state.detached.get(disk)) {
        let is_free = devices.values().all(|device| device.serial != detached.serial);
        if is_free
            && detached.serial.is_some()
            && let Some(device) = devices.get_mut(&detached.disk.stable_id())
        {
            device.serial.clone_from(&detached.serial);
        }
    }
}

fn find_detached<'a>(
    values: &DiskValues,
    state: &'a ClusterState,
) -> Result<&'a DetachedDisk, Fault> {
    let is_requested =
        |disk: &Disk| values.uuid.map_or(disk.name == values.name, |uuid| uuid == disk.uuid);
    let matching: Vec<_> =
        state.detached.values().filter(|detached| is_requested(&detached.disk)).collect();
    let requested = values.name.clone().unwrap_or_else(|| format_or_none(values.uuid));
    let (code, problem) = match matching.as_slice() {
        [detached] => return Ok(detached),
        [] => (FaultCode::UnknownEntity, format!("there is no detached disk {requested}")),
        _ => (FaultCode::WrongInput, format!("several detached disks are named {requested}")),
    };
    Err(Fault::new(code, format!("{problem}; `gnt-cluster info` lists them with their UUIDs")))
}

fn new_disk(
    op: &InstanceSetParams,
    values: &DiskValues,
    uuid: DiskUuid,
    list_index: usize,
    template: DiskTemplate,
    instance: &Instance,
    defaults: Defaults<'_>,
) -> Result<Disk, Fault> {
    if template == DiskTemplate::Diskless
        || values.dev_type.is_some_and(|dev_type| dev_type != template)
    {
        return Err(wrong_input("disks: dev_type must be one enabled template that has disks"));
    }
    if template.is_mirrored() && instance.secondary.is_none() {
        let text = format!("a disk of template {template} needs an instance with a secondary node");
        return Err(wrong_input(text));
    }
    let size = values.size.unwrap_or_default();
    let vg = values.vg.clone();
    let mut request =
        DiskRequest { size, vg, ext_params: op.ext_params.clone(), ..DiskRequest::default() };
    request.metavg = values.metavg.clone();
    request.spindles = values.spindles;
    // The provider and its parameters default to those of the first disk.
    if op.ext_params.is_empty()
        && !values.ext_params.contains_key(PROVIDER)
        && let Some(first) = instance.disks.first()
    {
        request.ext_params = first.location.provider_options();
    }
    request.ext_params.extend(values.ext_params.clone());
    check_disk(template, list_index, &request)?;
    let index = u32::try_from(list_index).unwrap_or(u32::MAX);
    let pool = pool(values, template, defaults.cluster);
    // A new file goes next to the existing ones, which may be in a custom directory.
    let first = instance.disks.first().map(|first| first.location.pool());
    let relative = first.and_then(|path| path.strip_prefix(pool)?.strip_prefix('/'));
    let directory = relative.and_then(|relative| relative.rsplitn(3, '/').nth(2));
    let ext_params = &request.ext_params;
    let new =
        NewDisk { uuid, index, instance: &instance.name, pool, directory, ext_params, defaults };
    let location =
        (template.rules().locate)(&new).with_disk_options(values.metavg.as_ref(), values.spindles);
    pools::check_outside_san(&location, defaults)?;
    Ok(Disk {
        growth: None,
        uuid,
        instance: instance.uuid,
        index,
        size,
        mode: values.mode.unwrap_or_default(),
        name: device_name(values.name.as_ref(), None),
        location,
        damage: None,
        origin: None,
    })
}

/// Sets the instance's disk template to match its disks.
fn update_template(cluster: &Cluster, plan: &mut Plan) -> Result<(), Fault> {
    let template = plan.new.disks.first().map_or(DiskTemplate::Diskless, Disk::template);
    if let Some(other) = plan.new.disks.iter().map(Disk::template).find(|other| *other != template)
    {
        let text = format!(
            "an instance cannot have disks of two templates: {template} and {other}; convert the \
             instance first"
        );
        return Err(wrong_input(text));
    }
    plan.new.secondary = plan.new.secondary.filter(|_| template.is_mirrored());
    if template != plan.old.disk_template {
        check_enabled(template, cluster)?;
        plan.new.disk_template = template;
        plan.report_change("disk_template", template);
    }
    Ok(())
}

fn check_disks(
    op: &InstanceSetParams,
    state: &ClusterState,
    facts: &Facts,
    plan: &Plan,
) -> Result<(), Fault> {
    let Plan { old, new, .. } = plan;
    if new.disks.len() > DISKS_MAX as usize {
        return Err(wrong_input(format!("{} disks, at most {DISKS_MAX}", new.disks.len())));
    }
    let names: Vec<&String> = new.disks.iter().filter_map(|disk| disk.name.as_ref()).collect();
    if let Some((_, name)) =
        names.iter().enumerate().find(|(index, name)| names[..*index].contains(name))
    {
        return Err(wrong_input(format!("two disks of the instance would have the name {name}")));
    }
    // A reserved name such as `efivars` makes a disk hold the guest's firmware state. If an
    // existing disk got such a name, the next start would overwrite its data.
    let is_repurposed = |disk: &&Disk| {
        disk.is_firmware()
            && old.disks.iter().any(|old_disk| {
                old_disk.uuid == disk.uuid && old_disk.firmware() != disk.firmware()
            })
    };
    if let Some(name) = new.disks.iter().find(is_repurposed).and_then(|disk| disk.name.as_ref()) {
        return Err(wrong_input(format!(
            "the name {name} is reserved for the firmware, and only a new disk can get it"
        )));
    }
    match disks_only_in(old, new).next() {
        Some(_) if plan.hotplugs => guest::check_not_running_elsewhere(state, facts, old, None)?,
        Some(_) => guest::check_stopped(state, facts, old, "remove a disk")?,
        None => {}
    }
    for (pool, needed) in required_space(op, old, guest::defaults(state, old.primary)?) {
        for node in old.nodes().filter_map(|node| state.nodes.get(&node)) {
            let free = require_answer(facts, node, &TypedQuery::free_space(&pool))?;
            let node = &node.name;
            if *free < needed {
                return Err(crate::steps::links::no_space_error(&pool, node, needed, *free));
            }
        }
    }
    Ok(())
}
