//! Adding, changing and removing disks and interfaces (row O117).

use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_model::disks::{DiskKind, NewDisk};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::facts::{FactQuery, Facts, Question};
use gantry_model::ids::{DiskUuid, NodeUuid};
use gantry_model::names::{DEVICE_NAME, is_device_name};
use gantry_model::objects::{Cluster, DISKS_MAX, Defaults, Disk, Instance};
use gantry_model::opcodes::{
    DeviceAction, DeviceChange, DeviceRef, DiskRequest, DiskValues, InstanceSetParams,
};
use gantry_model::units::MiB;
use uuid::Uuid;

use super::{Plan, only_in};
use crate::lu::instance::create::check_disk;
use crate::lu::instance::nics::{NICS_MAX, Wiring, check_request, device_name, of_nic};
use crate::lu::{guest, need, wrong_input};

/// Most changes of each kind of device in one opcode: enough to replace all of them.
const CHANGES_MAX: usize = 2 * DISKS_MAX as usize;

pub(super) fn check_arguments(op: &InstanceSetParams) -> Result<(), Fault> {
    check_changes("nics", &op.nics)?;
    check_changes("disks", &op.disks)?;
    for change in &op.nics {
        check_request(&change.values).map_err(|fault| of_nic(&change.device, fault))?;
    }
    for DeviceChange { action, device, values } in &op.disks {
        let problem = match action {
            DeviceAction::Add if values.size.is_none() => "a new disk needs a size".to_owned(),
            DeviceAction::Modify if values.size.is_some() || values.vg.is_some() => {
                "only mode and name can change; `gnt-instance grow-disk` changes the size"
                    .to_owned()
            }
            _ if values.name.as_ref().is_some_and(|name| !is_device_name(name)) => {
                format!("its name is not {DEVICE_NAME}")
            }
            _ => continue,
        };
        return Err(wrong_input(format!("disk {device}: {problem}")));
    }
    Ok(())
}

fn check_changes<V: Default + PartialEq>(
    field: &str,
    all: &[DeviceChange<V>],
) -> Result<(), Fault> {
    if all.len() > CHANGES_MAX {
        return Err(wrong_input(format!("{field}: at most {CHANGES_MAX} changes at once")));
    }
    for DeviceChange { action, device, values } in all {
        let problem = match (action, device, *values == V::default()) {
            (DeviceAction::Add, DeviceRef::Name(_), _) => "a new device needs an index, not a name",
            (DeviceAction::Modify, _, true) => "nothing to change was given",
            (DeviceAction::Remove, _, false) => "a removal takes no values",
            _ => continue,
        };
        return Err(wrong_input(format!("{field}: {device}: {problem}")));
    }
    Ok(())
}

/// The place in a list of devices, which are given by their names and ids, that a change means.
fn position<V>(
    kind: &str,
    change: &DeviceChange<V>,
    devices: &[(Option<&String>, Uuid)],
) -> Result<usize, Fault> {
    let n_places = devices.len() + usize::from(change.action == DeviceAction::Add);
    let found = match &change.device {
        DeviceRef::Index(-1) => n_places.checked_sub(1),
        DeviceRef::Index(index) => usize::try_from(*index).ok().filter(|index| *index < n_places),
        DeviceRef::Name(wanted) => {
            devices.iter().position(|(name, id)| *name == Some(wanted) || id.to_string() == *wanted)
        }
    };
    found.ok_or_else(|| {
        let (device, n_devices) = (&change.device, devices.len());
        wrong_input(format!("the instance has no {kind} {device}; number of {kind}s: {n_devices}"))
    })
}

pub(super) fn change_nics(
    op: &InstanceSetParams,
    state: &ClusterState,
    facts: &Facts,
    plan: &mut Plan,
) -> Result<(), Fault> {
    let defaults = guest::defaults(state, plan.old.primary)?;
    let (instance, conflicts_check) = (Some(plan.old.uuid), op.conflicts_check);
    let wiring = Wiring { state, facts, defaults, instance, conflicts_check };
    for (number, change) in op.nics.iter().enumerate() {
        let nics = &mut plan.new.nics;
        let known: Vec<_> = nics.iter().map(|nic| (nic.name.as_ref(), nic.uuid.0)).collect();
        let at = position("interface", change, &known)?;
        let old = (change.action != DeviceAction::Add).then(|| nics.remove(at));
        if change.action == DeviceAction::Remove {
            plan.note(format!("nic/{at}"), "remove");
            continue;
        }
        let nic = wiring.nic((number, &change.values), old.as_ref(), nics);
        let nic = nic.map_err(|fault| of_nic(at, fault))?;
        let params = defaults.nic_parameters(&nic);
        let ip = nic.ip.map_or("None".into(), |ip| ip.to_string());
        let network = nic.network.and_then(|id| state.name_of(id.0)).unwrap_or("None".into());
        let (verb, mac) = (if old.is_some() { "modify" } else { "add" }, &nic.mac);
        let (mode, link) = (params.mode, params.link);
        let shown = format!("{verb}:mac={mac},ip={ip},mode={mode},link={link},network={network}");
        nics.insert(at, nic);
        plan.note(format!("nic/{at}"), shown);
    }
    match plan.new.nics.len() {
        n_nics if n_nics > NICS_MAX => {
            Err(wrong_input(format!("{n_nics} interfaces, at most {NICS_MAX}")))
        }
        _ => Ok(()),
    }
}

fn pool<'a>(values: &'a DiskValues, instance: &Instance, cluster: &'a Cluster) -> &'a str {
    values.vg.as_deref().unwrap_or_else(|| (instance.disk_template.rules().pool)(cluster))
}

/// How much the new disks take from each pool. Records take nothing.
fn needed<'a>(
    op: &'a InstanceSetParams,
    instance: &Instance,
    cluster: &'a Cluster,
) -> BTreeMap<&'a str, MiB> {
    let mut needed = BTreeMap::new();
    let takes_room = instance.disk_template.rules().kind != DiskKind::Record;
    for change in op.disks.iter().filter(|it| takes_room && it.action == DeviceAction::Add) {
        let sum = needed.entry(pool(&change.values, instance, cluster)).or_insert(MiB(0));
        sum.0 = sum.0.saturating_add(change.values.size.unwrap_or_default().0);
    }
    needed
}

pub(super) fn queries(
    op: &InstanceSetParams,
    state: &ClusterState,
    instance: &Instance,
) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    if op.disks.iter().all(|change| change.action == DeviceAction::Modify) {
        return Ok(Vec::new());
    }
    let node = guest::primary(state, instance)?.uuid;
    guest::secondary(state, instance)?;
    let pools = needed(op, instance, guest::cluster(state)?).into_keys();
    let rooms =
        pools.map(|pool| (node, Question::storage_room(instance.disk_template, pool).into()));
    Ok(rooms.chain(guest::elsewhere_queries(state, instance)).collect())
}

pub(super) fn change_disks(
    op: &InstanceSetParams,
    state: &ClusterState,
    facts: &Facts,
    plan: &mut Plan,
) -> Result<(), Fault> {
    let defaults = guest::defaults(state, plan.old.primary)?;
    for (number, change) in (0..).zip(&op.disks) {
        let known: Vec<_> = plan.new.disks.iter().map(|it| (it.name.as_ref(), it.uuid.0)).collect();
        let at = position("disk", change, &known)?;
        let (verb, mut disk) = match change.action {
            DeviceAction::Add => {
                let uuid = DiskUuid(guest::derived(facts, "disk", number));
                ("add", new_disk((uuid, at), &change.values, &plan.old, defaults)?)
            }
            DeviceAction::Modify => ("modify", plan.new.disks.remove(at)),
            DeviceAction::Remove => {
                plan.new.disks.remove(at);
                plan.note(format!("disk/{at}"), "remove");
                continue;
            }
        };
        disk.mode = change.values.mode.unwrap_or(disk.mode);
        disk.name = device_name(change.values.name.as_ref(), disk.name.as_ref());
        if disk.name.is_some() && plan.new.disks.iter().any(|other| other.name == disk.name) {
            return Err(wrong_input(format!(
                "disk {at}: another disk of the instance has this name"
            )));
        }
        let (size, mode) = (disk.size.0, disk.mode.as_str());
        plan.note(format!("disk/{at}"), format!("{verb}:size={size},mode={mode}"));
        plan.new.disks.insert(at, disk);
    }
    (0..).zip(&mut plan.new.disks).for_each(|(index, disk)| disk.index = index);
    check_disks(op, state, facts, plan)
}

fn new_disk(
    (uuid, at): (DiskUuid, usize),
    values: &DiskValues,
    instance: &Instance,
    defaults: Defaults<'_>,
) -> Result<Disk, Fault> {
    let Some(first) = instance.disks.first() else {
        return Err(wrong_input("a diskless instance cannot get disks"));
    };
    let (size, vg) = (values.size.unwrap_or_default(), values.vg.clone());
    check_disk(instance.disk_template, at, &DiskRequest { size, vg, ..DiskRequest::default() })?;
    let (index, pool) =
        (u32::try_from(at).unwrap_or(u32::MAX), pool(values, instance, defaults.cluster));
    // A file goes beside the others, which may be in a directory of the instance's choice.
    let below = first.location.pool().strip_prefix(pool).and_then(|path| path.strip_prefix('/'));
    let directory = below.and_then(|below| below.rsplitn(3, '/').nth(2));
    let new = NewDisk { uuid, index, instance: &instance.name, pool, directory, defaults };
    let location = (instance.disk_template.rules().locate)(&new);
    Ok(Disk {
        growth: None,
        uuid,
        instance: instance.uuid,
        index,
        size,
        mode: Default::default(),
        name: None,
        location,
    })
}

fn check_disks(
    op: &InstanceSetParams,
    state: &ClusterState,
    facts: &Facts,
    plan: &Plan,
) -> Result<(), Fault> {
    let Plan { old, new, node, .. } = plan;
    if new.disks.len() > DISKS_MAX as usize {
        return Err(wrong_input(format!("{} disks, at most {DISKS_MAX}", new.disks.len())));
    }
    if new.disks.is_empty() && !old.disks.is_empty() {
        return Err(wrong_input("the last disk of an instance cannot be removed"));
    }
    match only_in(old, new).next() {
        Some(_) if plan.hotplugs => guest::not_elsewhere(state, facts, old, None)?,
        Some(_) => guest::check_stopped(state, facts, old, "remove a disk")?,
        None => {}
    }
    for (pool, needed) in needed(op, old, guest::cluster(state)?) {
        let free = need(facts, node, &Question::storage_room(old.disk_template, pool))?;
        if *free < needed {
            let node = &node.name;
            let text =
                format!("not enough space in {pool} on node {node}: needed {needed}, free {free}");
            return Err(Fault::new(FaultCode::InsufficientResources, text));
        }
    }
    Ok(())
}
