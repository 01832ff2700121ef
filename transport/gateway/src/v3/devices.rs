//! Version 3 handlers for the disks and interfaces of an instance.

use std::sync::Arc;

use gantry_api as api;
use gantry_client::views::NetworkView;
use gantry_model::config::firewall::{AntiSpoof, RuleSetList};
use gantry_model::config::{DiskMode, NicMode};
use gantry_model::ids::DiskUuid;
use gantry_model::messages::{DiskDetails, InstanceDetails, NicDetails};
use gantry_model::names::{DEVICE_NAME_EXPECTED, is_device_name};
use gantry_model::opcodes::{
    DeviceAction, DeviceChange, DeviceRef, DiskValues, InstanceActivateDisks, InstanceGrowDisk,
    InstanceReplaceDisks, InstanceSetParams, IpChoice, NicRequest, OpRequest, Precondition,
    ReplaceMode,
};
use gantry_model::units::MiB;
use uuid::Uuid;

use crate::auth::rights::Right;
use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::v3::change::{Opcodes, one};
use crate::v3::content::{Json, JsonList};
use crate::v3::input::{NoBody, parse_list, parse_optional};

pub(super) fn disk_items(instance: &InstanceDetails) -> Vec<api::Disk> {
    let item = |(index, disk): (u32, &DiskDetails)| {
        Some(api::Disk {
            index,
            uuid: disk.uuid?.0,
            name: disk.request.name.clone(),
            size_mib: disk.request.size.0,
            is_read_only: disk.request.mode == DiskMode::Ro,
            is_firmware: disk.request.is_firmware(),
            problem: disk.problem.clone(),
        })
    };
    (0..).zip(&instance.disks).filter_map(item).collect()
}

pub(super) fn interface_items(instance: &InstanceDetails) -> Vec<api::Interface> {
    let item = |(index, nic): (u32, &NicDetails)| api::Interface {
        index,
        uuid: nic.config.uuid.0,
        name: nic.config.name.clone(),
        mac: nic.config.mac.to_string(),
        ip: nic.config.ip.map(|ip| ip.to_string()),
        ip6: nic.config.ip6.map(|ip| ip.to_string()),
        network: nic.network.as_ref().map(ToString::to_string),
        mode: match nic.params.mode {
            NicMode::Bridged => api::LinkMode::Bridged,
            NicMode::Routed => api::LinkMode::Routed,
            NicMode::Openvswitch => api::LinkMode::Openvswitch,
            NicMode::Private => api::LinkMode::Private,
            NicMode::User => api::LinkMode::User,
        },
        link: Some(nic.params.link.clone()).filter(|link| !link.is_empty()),
        vlan: Some(nic.params.vlan.clone()).filter(|vlan| !vlan.is_empty()),
        antispoof: match nic.config.firewall.antispoof {
            None | Some(AntiSpoof::Off) => api::AntiSpoof::Off,
            Some(AntiSpoof::Mac) => api::AntiSpoof::Mac,
            Some(AntiSpoof::Ip) => api::AntiSpoof::Ip,
        },
        rule_sets: nic.config.firewall.rule_sets.iter().map(ToString::to_string).collect(),
    };
    (0..).zip(&instance.nics).map(item).collect()
}

/// Returns the disk that the path names.
async fn find_disk(call: &Call) -> ApiResult<api::Disk> {
    let disks = disk_items(&call.client.get_instance(call.key()).await?);
    find_device(call, "disk", disks, |disk| (disk.uuid, &disk.name))
}

/// Returns the interface that the path names.
async fn find_interface(call: &Call) -> ApiResult<api::Interface> {
    let interfaces = interface_items(&call.client.get_instance(call.key()).await?);
    find_device(call, "interface", interfaces, |interface| (interface.uuid, &interface.name))
}

pub(crate) async fn list_disks(call: Call) -> ApiResult<JsonList<api::Disk>> {
    Ok(Json::list(&call, disk_items(&call.client.get_instance(call.key()).await?)))
}

pub(crate) async fn add_disk(call: Arc<Call>, new: api::NewDisk) -> Opcodes {
    if new.name.as_ref().is_some_and(|name| !is_device_name(name)) {
        return Err(ApiError::invalid("/name", format!("it must be {DEVICE_NAME_EXPECTED}")));
    }
    let values = DiskValues {
        size: Some(MiB(new.size_mib.into())),
        name: new.name,
        ..DiskValues::default()
    };
    change_disk(&call, DeviceChange { action: DeviceAction::Add, device: DeviceRef::LAST, values })
}

pub(crate) async fn grow_disk(call: Arc<Call>, patch: api::DiskPatch) -> Opcodes {
    let disk = find_disk(&call).await?;
    let op = InstanceGrowDisk::new(call.instance_name()?, disk.index, MiB(patch.size_mib.into()));
    let mut request = OpRequest::from(InstanceGrowDisk { absolute: true, ..op });
    // The opcode takes an index, which an earlier job may give to another disk.
    request.common.expected.push(Precondition::Disk {
        instance: call.instance_name()?,
        index: disk.index,
        uuid: DiskUuid(disk.uuid),
    });
    one(request)
}

/// The job names the disk by its UUID, because an earlier job may give its index to another disk.
pub(crate) async fn delete_disk(call: Arc<Call>, _: NoBody) -> Opcodes {
    let disk = find_disk(&call).await?;
    let device = DeviceRef::Name(disk.uuid.to_string());
    change_disk(
        &call,
        DeviceChange { action: DeviceAction::Remove, device, values: DiskValues::default() },
    )
}

fn change_disk(call: &Call, change: DeviceChange<DiskValues>) -> Opcodes {
    one(InstanceSetParams { disks: vec![change], ..InstanceSetParams::new(call.instance_name()?) })
}

pub(crate) async fn activate_disks(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(InstanceActivateDisks {
        instance_name: call.instance_name()?,
        wait_for_sync: true,
        ignore_consistency: false,
    })
}

pub(crate) async fn replace_disks(call: Arc<Call>, request: api::DiskReplacement) -> Opcodes {
    let remote_node = parse_optional("/secondary_node", request.secondary_node)?;
    one(InstanceReplaceDisks {
        instance_name: call.instance_name()?,
        mode: if remote_node.is_some() { ReplaceMode::NewSecondary } else { ReplaceMode::Auto },
        disks: Vec::new(),
        remote_node,
        iallocator: None,
        early_release: false,
        ignore_ipolicy: false,
    })
}

pub(crate) async fn list_interfaces(call: Call) -> ApiResult<JsonList<api::Interface>> {
    Ok(Json::list(&call, interface_items(&call.client.get_instance(call.key()).await?)))
}

pub(crate) async fn add_interface(call: Arc<Call>, new: api::NewInterface) -> Opcodes {
    let values = nic_request(&call, "", new).await?;
    change_nic(&call, DeviceChange { action: DeviceAction::Add, device: DeviceRef::LAST, values })
}

pub(crate) async fn update_interface(call: Arc<Call>, mut patch: api::NewInterface) -> Opcodes {
    let nic = find_interface(&call).await?;
    // An interface that stays in its network keeps its address.
    patch.network = patch.network.filter(|name| Some(name) != nic.network.as_ref());
    let device = DeviceRef::Name(nic.uuid.to_string());
    let values = nic_request(&call, "", patch).await?;
    change_nic(&call, DeviceChange { action: DeviceAction::Modify, device, values })
}

pub(crate) async fn delete_interface(call: Arc<Call>, _: NoBody) -> Opcodes {
    let nic = find_interface(&call).await?;
    let device = DeviceRef::Name(nic.uuid.to_string());
    change_nic(
        &call,
        DeviceChange { action: DeviceAction::Remove, device, values: NicRequest::default() },
    )
}

fn change_nic(call: &Call, change: DeviceChange<NicRequest>) -> Opcodes {
    one(InstanceSetParams { nics: vec![change], ..InstanceSetParams::new(call.instance_name()?) })
}

/// Returns the device whose index, UUID or name is in the path parameter `kind`.
fn find_device<T>(
    call: &Call,
    kind: &str,
    mut devices: Vec<T>,
    ids: fn(&T) -> (Uuid, &Option<String>),
) -> ApiResult<T> {
    let key: String = call.parameter(kind)?;
    let by_index = key.parse().ok().filter(|index| *index < devices.len());
    let by_uuid = devices.iter().position(|device| ids(device).0.to_string() == key);
    let by_name = devices.iter().position(|device| ids(device).1.as_ref() == Some(&key));
    let index = by_index.or(by_uuid).or(by_name);
    let missing = || ApiError::not_found(format!("the instance has no {kind} {key:?}"));
    Ok(devices.swap_remove(index.ok_or_else(missing)?))
}

/// Converts the interface at `pointer`, and fills in the defaults of its network.
pub(super) async fn nic_request(
    call: &Call,
    pointer: &str,
    new: api::NewInterface,
) -> ApiResult<NicRequest> {
    let at = |field: &str| format!("{pointer}/{field}");
    let rule_sets = new.rule_sets.map(|names| parse_list(&at("rule_sets"), &names)).transpose()?;
    let mut nic = NicRequest {
        network: parse_optional(&at("network"), new.network)?,
        ip: parse_optional(&at("ip"), new.ip)?,
        ip6: parse_optional(&at("ip6"), new.ip6)?,
        mac: new.mac,
        name: new.name,
        mode: None,
        link: new.link,
        vlan: new.vlan,
        antispoof: new.antispoof.map(|checked| match checked {
            api::AntiSpoof::Off => AntiSpoof::Off,
            api::AntiSpoof::Mac => AntiSpoof::Mac,
            api::AntiSpoof::Ip => AntiSpoof::Ip,
        }),
        firewall: rule_sets.map(RuleSetList),
    };
    let Some(name) = nic.requested_network() else { return Ok(nic) };
    let network = match call.client.get::<NetworkView>(name.as_str()).await.map_err(ApiError::from)
    {
        // The master reports that, without telling a member which networks exist.
        Err(error) if error.status.is_client_error() => return Ok(nic),
        network => network?,
    };
    let has_pool = network.subnet.is_some() || network.subnet6.is_some();
    if has_pool && nic.ip6.is_none() {
        nic.ip.get_or_insert(IpChoice::Pool);
    }
    if !call.caller.rights.has(Right::Write) {
        nic.antispoof.get_or_insert(if has_pool { AntiSpoof::Ip } else { AntiSpoof::Mac });
    }
    Ok(nic)
}
