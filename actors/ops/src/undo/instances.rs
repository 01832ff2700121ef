//! Reverses what a job has done to an instance.

use std::collections::BTreeSet;

use gantry_engine::state::ClusterState;
use gantry_model::config::firewall::{AntiSpoof, RuleSetList};
use gantry_model::config::{AdminState, Instance, Nic, OrDefault, OrNone};
use gantry_model::opcodes::{
    DeviceAction, DeviceChange, DeviceRef, DiskValues, InstanceRemove, InstanceRename,
    InstanceSetParams, InstanceShutdown, InstanceStartup, InstanceUndelete, IpChoice, NicRequest,
    OpRequest,
};
use gantry_model::tags::TagObject;

use super::fields::{Object, as_parameter};
use super::others::reverse_tags;
use super::{Effect, Obstacle};

pub(super) fn reverse(
    state: &ClusterState,
    effect: &Effect<'_>,
    current: &Instance,
) -> Result<Vec<OpRequest>, Obstacle> {
    let name = &current.name;
    let old = match effect.before {
        Some(Object::Instance(old)) if old.deleted.is_none() => old,
        _ => {
            require_bin(state, &format!("instance {name}"))?;
            return Ok(vec![
                InstanceRemove { use_bin: Some(true), ..InstanceRemove::new(name.clone()) }.into(),
            ]);
        }
    };
    if let Some(deleted) = &current.deleted {
        if !effect.fields.iter().any(|field| field.is_in("deleted")) {
            return Err(format!("instance {} is in the bin now", deleted.name));
        }
        if effect.fields.iter().any(|field| !field.is_in("deleted") && !field.is_in("admin_state"))
        {
            return Err(format!("it has also changed instance {}; use the bin", deleted.name));
        }
        let start = old.admin_state == AdminState::Up;
        return Ok(vec![
            InstanceUndelete { instance_name: name.clone(), new_name: None, start }.into(),
        ]);
    }

    let mut op = InstanceSetParams::new(name.clone());
    let mut devices = BTreeSet::new();
    let mut admin_state = None;
    let mut rename = None;
    for field in &effect.fields {
        let value = as_parameter(&field.old);
        match field.segments()[..] {
            ["hvparams", key] => {
                op.hvparams.get_or_insert_default().insert(key.into(), value);
            }
            ["beparams", key] => {
                op.beparams.get_or_insert_default().insert(key.into(), value);
            }
            ["osparams", key] => {
                op.osparams.get_or_insert_default().insert(key.into(), value);
            }
            ["settings", key] => op.settings.get_or_insert_default().insert(key, value),
            ["os"] => op.os_name = Some(value),
            ["disks" | "interfaces", uuid, ..] => drop(devices.insert(uuid.to_owned())),
            ["admin_state"] => admin_state = Some(old.admin_state),
            ["name"] => rename = Some(old.name.clone()),
            ["tags", _] => {}
            // These follow from the first or the last disk.
            ["disk_template" | "nodes"] if old.disks.is_empty() != current.disks.is_empty() => {}
            ["disk_template"] => return Err("it has converted the disks; convert them back".into()),
            _ => return Err(format!("no opcode sets {field} of instance {name} back")),
        }
    }
    reverse_disks(state, old, current, &devices, &mut op)?;
    reverse_nics(state, old, current, &devices, &mut op)?;
    let was_offline = old.admin_state == AdminState::Offline;
    op.offline = admin_state
        .and((was_offline != (current.admin_state == AdminState::Offline)).then_some(was_offline));

    let mut ops: Vec<OpRequest> = Vec::new();
    if admin_state.is_some() && current.admin_state == AdminState::Up {
        ops.push(InstanceShutdown::new(name.clone()).into());
    }
    ops.extend((!op.changes_nothing()).then(|| op.into()));
    ops.extend(reverse_tags(&TagObject::Instance(name.clone()), effect));
    ops.extend(
        (admin_state == Some(AdminState::Up)).then(|| InstanceStartup::new(name.clone()).into()),
    );
    ops.extend(rename.map(|new_name| {
        InstanceRename { instance_name: name.clone(), new_name, name_check: false, ip_check: false }
            .into()
    }));
    Ok(ops)
}

fn require_bin(state: &ClusterState, what: &str) -> Result<(), Obstacle> {
    if state.cluster.as_ref().is_some_and(|cluster| cluster.settings.bin.takes(Some(true))) {
        return Ok(());
    }
    Err(format!("that would delete {what} with its data, because the cluster has no bin"))
}

fn change<V>(action: DeviceAction, device: impl ToString, values: V) -> DeviceChange<V> {
    DeviceChange { action, device: DeviceRef::Name(device.to_string()), values }
}

/// `changed` has the stable ids of the disks that the job has changed.
fn reverse_disks(
    state: &ClusterState,
    old: &Instance,
    current: &Instance,
    changed: &BTreeSet<String>,
    op: &mut InstanceSetParams,
) -> Result<(), Obstacle> {
    for disk in current.disks.iter().filter(|disk| changed.contains(&disk.stable_id().to_string()))
    {
        let Some(was) = old.disks.iter().find(|was| was.stable_id() == disk.stable_id()) else {
            require_bin(state, &format!("disk {}", disk.index))?;
            op.use_bin = Some(true);
            op.disks.push(change(DeviceAction::Remove, disk.uuid, DiskValues::default()));
            continue;
        };
        let mode = (was.mode != disk.mode).then_some(was.mode);
        let name = (was.name != disk.name).then(|| was.name.clone().unwrap_or("none".into()));
        if mode.is_some() || name.is_some() {
            op.disks.push(change(
                DeviceAction::Modify,
                disk.uuid,
                DiskValues { mode, name, ..DiskValues::default() },
            ));
        }
    }
    for was in old.disks.iter().filter(|disk| changed.contains(&disk.stable_id().to_string())) {
        if current.disks.iter().any(|disk| disk.stable_id() == was.stable_id()) {
            continue;
        }
        if !state.detached.contains_key(&was.uuid) {
            return Err(format!(
                "disk {} of instance {} is not in the bin, so its data is gone",
                was.index, old.name
            ));
        }
        op.disks.push(DeviceChange::attachment(was.uuid, was.index));
    }
    Ok(())
}

fn reverse_nics(
    state: &ClusterState,
    old: &Instance,
    current: &Instance,
    changed: &BTreeSet<String>,
    op: &mut InstanceSetParams,
) -> Result<(), Obstacle> {
    let is_changed = |nic: &&Nic| changed.contains(&nic.uuid.to_string());
    let mut n_nics = current.nics.len();
    for nic in current.nics.iter().filter(is_changed) {
        op.nics.push(match old.nics.iter().find(|was| was.uuid == nic.uuid) {
            Some(was) => {
                change(DeviceAction::Modify, nic.uuid, all_values(request_for(state, was)?))
            }
            None => {
                n_nics -= 1;
                change(DeviceAction::Remove, nic.uuid, NicRequest::default())
            }
        });
    }
    for (index, was) in old.nics.iter().enumerate().filter(|(_, was)| is_changed(was)) {
        if current.nics.iter().all(|nic| nic.uuid != was.uuid) {
            let device = DeviceRef::Index(index.min(n_nics) as i64);
            op.nics.push(DeviceChange {
                action: DeviceAction::Add,
                device,
                values: request_for(state, was)?,
            });
            n_nics += 1;
        }
    }
    Ok(())
}

fn request_for(state: &ClusterState, nic: &Nic) -> Result<NicRequest, Obstacle> {
    let gone = || format!("the network of interface {} no longer exists", nic.mac);
    let network = nic.network.map(|uuid| state.networks.get(&uuid).ok_or_else(gone)).transpose()?;
    Ok(nic.to_request(network.map(|network| network.name.clone())))
}

/// In a modification, a value that is left out would stay as it is.
fn all_values(mut request: NicRequest) -> NicRequest {
    request.ip.get_or_insert(IpChoice::None);
    request.ip6.get_or_insert(IpChoice::None);
    request.name.get_or_insert_with(|| "none".to_owned());
    request.antispoof.get_or_insert(AntiSpoof::Off);
    request.firewall.get_or_insert_with(|| RuleSetList(Vec::new()));
    if request.network.is_none() {
        request.network = Some(OrNone(None));
        request.mode.get_or_insert(OrDefault::Default);
        request.link.get_or_insert_with(|| "default".to_owned());
        request.vlan.get_or_insert_with(|| "default".to_owned());
    }
    request
}
