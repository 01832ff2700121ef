//! Version 3 handlers for the disks and interfaces of an instance.

use std::sync::Arc;

use gantry_api as api;
use gantry_client::views::NetworkView;
use gantry_manifest::requests::devices::to_antispoof;
use gantry_manifest::requests::networks::to_link_mode;
use gantry_manifest::requests::{Defaults, devices};
use gantry_model::config::{DiskMode, NICS_MAX};
use gantry_model::ids::DiskUuid;
use gantry_model::messages::{DiskDetails, InstanceDetails, NicDetails};
use gantry_model::names::NetworkName;
use gantry_model::opcodes::{
    DeviceChange, InstanceActivateDisks, InstanceReplaceDisks, InstanceSetParams, NicRequest,
    ReplaceMode,
};
use gantry_model::units::MiB;
use uuid::Uuid;

use crate::auth::rights::Right;
use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::v3::change::{Opcodes, one};
use crate::v3::content::{Json, JsonList};
use crate::v3::input::{NoBody, parse_optional};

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
        mode: to_link_mode(nic.params.mode),
        link: Some(nic.params.link.clone()).filter(|link| !link.is_empty()),
        vlan: Some(nic.params.vlan.clone()).filter(|vlan| !vlan.is_empty()),
        antispoof: to_antispoof(nic.config.firewall.antispoof),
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

pub(crate) async fn show_disk(call: Call) -> ApiResult<Json<api::Disk>> {
    Ok(Json::new(&call, &find_disk(&call).await?))
}

pub(crate) async fn add_disk(call: Arc<Call>, new: api::NewDisk) -> Opcodes {
    let disks = vec![devices::add_disk(new)?];
    one(InstanceSetParams { disks, ..InstanceSetParams::new(call.instance_name()?) })
}

pub(crate) async fn grow_disk(call: Arc<Call>, patch: api::DiskPatch) -> Opcodes {
    let disk = find_disk(&call).await?;
    let size = MiB(patch.size_mib.into());
    one(devices::grow_disk(call.instance_name()?, disk.index, DiskUuid(disk.uuid), size))
}

pub(crate) async fn delete_disk(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(InstanceSetParams {
        disks: vec![devices::removal(find_disk(&call).await?.uuid)],
        use_bin: Some(!call.flag("purge")),
        ..InstanceSetParams::new(call.instance_name()?)
    })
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

pub(crate) async fn show_interface(call: Call) -> ApiResult<Json<api::Interface>> {
    Ok(Json::new(&call, &find_interface(&call).await?))
}

pub(crate) async fn add_interface(call: Arc<Call>, new: api::NewInterface) -> Opcodes {
    change_nic(&call, devices::addition(nic_request(&call, new).await?))
}

pub(crate) async fn update_interface(call: Arc<Call>, mut patch: api::NewInterface) -> Opcodes {
    let nic = find_interface(&call).await?;
    // An interface that stays in its network keeps its addresses.
    patch.network = patch.network.filter(|name| Some(name) != nic.network.as_ref());
    if patch.network.is_none() {
        patch.ip.take_if(|ip| ip == "pool" && nic.ip.is_some());
        patch.ip6.take_if(|ip| ip == "pool" && nic.ip6.is_some());
    }
    if patch == api::NewInterface::default() {
        return Ok(Vec::new());
    }
    change_nic(&call, devices::modification(nic.uuid, nic_request(&call, patch).await?))
}

pub(crate) async fn delete_interface(call: Arc<Call>, _: NoBody) -> Opcodes {
    change_nic(&call, devices::removal(find_interface(&call).await?.uuid))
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

async fn nic_request(call: &Call, new: api::NewInterface) -> ApiResult<NicRequest> {
    let defaults = query_network_defaults(call, std::slice::from_ref(&new)).await?;
    Ok(devices::nic_request(new, &defaults)?)
}

/// Returns the defaults of these interfaces.
pub(super) async fn query_network_defaults(
    call: &Call,
    interfaces: &[api::NewInterface],
) -> ApiResult<Defaults> {
    let mut defaults =
        Defaults { is_member: !call.caller.rights.has(Right::Write), ..Defaults::default() };
    let names = interfaces.iter().take(NICS_MAX).filter_map(|new| new.network.as_ref());
    for name in names.filter_map(|name| name.parse::<NetworkName>().ok()) {
        match call.client.get::<NetworkView>(name.as_str()).await.map_err(ApiError::from) {
            Ok(network) => {
                let has_pool = network.subnet.is_some() || network.subnet6.is_some();
                defaults.has_pool.insert(name, has_pool);
            }
            Err(error) if error.status.is_client_error() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(defaults)
}
