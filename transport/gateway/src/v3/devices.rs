//! Version 3 handlers for the disks and interfaces of an instance.

use std::sync::Arc;

use gantry_api as api;
use gantry_client::View;
use gantry_client::views::NetworkView;
use gantry_model::config::FirmwareDisk;
use gantry_model::config::firewall::{AntiSpoof, RuleSetList};
use gantry_model::ids::DiskUuid;
use gantry_model::names::{DEVICE_NAME_EXPECTED, is_device_name};
use gantry_model::opcodes::{
    DeviceAction, DeviceChange, DeviceRef, DiskValues, InstanceActivateDisks, InstanceGrowDisk,
    InstanceReplaceDisks, InstanceSetParams, IpChoice, NicRequest, OpRequest, Precondition,
    ReplaceMode,
};
use gantry_model::query::Resource;
use gantry_model::units::MiB;
use serde::Deserialize;
use uuid::Uuid;

use crate::auth::rights::Right;
use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::v3::change::{Opcodes, one};
use crate::v3::content::{Json, JsonList};
use crate::v3::input::{NoBody, parse_list, parse_optional};

#[derive(Deserialize)]
pub(super) struct Disks {
    #[serde(rename = "disk.uuids")]
    uuids: Vec<Uuid>,
    #[serde(rename = "disk.names")]
    names: Vec<Option<String>>,
    #[serde(rename = "disk.sizes")]
    sizes: Vec<u64>,
    #[serde(rename = "disk.modes")]
    modes: Vec<String>,
    #[serde(rename = "disk.problems")]
    problems: Option<Vec<Option<String>>>,
}

impl View for Disks {
    const RESOURCE: Resource = Resource::Instance;
}

impl Disks {
    pub(super) fn to_items(&self) -> Vec<api::Disk> {
        let disks = self.uuids.iter().enumerate().map(|(index, uuid)| api::Disk {
            index: index as u32,
            uuid: *uuid,
            name: self.names[index].clone(),
            size_mib: self.sizes[index],
            is_read_only: self.modes[index] == "ro",
            is_firmware: FirmwareDisk::from_name(self.names[index].as_deref()).is_some(),
            problem: self.problems.as_ref().and_then(|problems| problems[index].clone()),
        });
        disks.collect()
    }
}

#[derive(Deserialize)]
pub(super) struct Interfaces {
    #[serde(rename = "nic.uuids")]
    uuids: Vec<Uuid>,
    #[serde(rename = "nic.names")]
    names: Vec<Option<String>>,
    #[serde(rename = "nic.macs")]
    macs: Vec<String>,
    #[serde(rename = "nic.ips")]
    ips: Vec<Option<String>>,
    #[serde(rename = "nic.ip6s")]
    ip6s: Vec<Option<String>>,
    #[serde(rename = "nic.networks.names")]
    networks: Vec<Option<String>>,
    #[serde(rename = "nic.modes")]
    modes: Vec<api::LinkMode>,
    #[serde(rename = "nic.links")]
    links: Vec<Option<String>>,
    #[serde(rename = "nic.vlans")]
    vlans: Vec<Option<String>>,
    #[serde(rename = "nic.antispoof")]
    antispoof: Vec<Option<api::AntiSpoof>>,
    #[serde(rename = "nic.firewalls")]
    rule_sets: Vec<Vec<String>>,
}

impl View for Interfaces {
    const RESOURCE: Resource = Resource::Instance;
}

impl Interfaces {
    pub(super) fn to_items(&self) -> Vec<api::Interface> {
        let interfaces = self.uuids.iter().enumerate().map(|(index, uuid)| api::Interface {
            index: index as u32,
            uuid: *uuid,
            name: self.names[index].clone(),
            mac: self.macs[index].clone(),
            ip: self.ips[index].clone(),
            ip6: self.ip6s[index].clone(),
            network: self.networks[index].clone(),
            mode: self.modes[index],
            link: self.links[index].clone().filter(|link| !link.is_empty()),
            vlan: self.vlans[index].clone().filter(|vlan| !vlan.is_empty()),
            antispoof: self.antispoof[index].unwrap_or(api::AntiSpoof::Off),
            rule_sets: self.rule_sets[index].clone(),
        });
        interfaces.collect()
    }
}

pub(crate) async fn list_disks(call: Call) -> ApiResult<JsonList<api::Disk>> {
    Ok(Json::list(&call, call.client.get::<Disks>(call.key()).await?.to_items()))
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
    let disks: Disks = call.client.get(call.key()).await?;
    let index = find_device(&call, "disk", &disks.uuids, &disks.names)?;
    let op = InstanceGrowDisk::new(call.instance_name()?, index as u32, MiB(patch.size_mib.into()));
    let mut request = OpRequest::from(InstanceGrowDisk { absolute: true, ..op });
    // The opcode takes an index, which an earlier job may give to another disk.
    request.common.expected.push(Precondition::Disk {
        instance: call.instance_name()?,
        index: index as u32,
        uuid: DiskUuid(disks.uuids[index]),
    });
    one(request)
}

/// The job names the disk by its UUID, because an earlier job may give its index to another disk.
pub(crate) async fn delete_disk(call: Arc<Call>, _: NoBody) -> Opcodes {
    let disks: Disks = call.client.get(call.key()).await?;
    let index = find_device(&call, "disk", &disks.uuids, &disks.names)?;
    let device = DeviceRef::Name(disks.uuids[index].to_string());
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
    Ok(Json::list(&call, call.client.get::<Interfaces>(call.key()).await?.to_items()))
}

pub(crate) async fn add_interface(call: Arc<Call>, new: api::NewInterface) -> Opcodes {
    let values = nic_request(&call, "", new).await?;
    change_nic(&call, DeviceChange { action: DeviceAction::Add, device: DeviceRef::LAST, values })
}

pub(crate) async fn update_interface(call: Arc<Call>, mut patch: api::NewInterface) -> Opcodes {
    let nics: Interfaces = call.client.get(call.key()).await?;
    let index = find_device(&call, "interface", &nics.uuids, &nics.names)?;
    // An interface that stays in its network keeps its address.
    patch.network = patch.network.filter(|name| Some(name) != nics.networks[index].as_ref());
    let device = DeviceRef::Name(nics.uuids[index].to_string());
    let values = nic_request(&call, "", patch).await?;
    change_nic(&call, DeviceChange { action: DeviceAction::Modify, device, values })
}

pub(crate) async fn delete_interface(call: Arc<Call>, _: NoBody) -> Opcodes {
    let nics: Interfaces = call.client.get(call.key()).await?;
    let index = find_device(&call, "interface", &nics.uuids, &nics.names)?;
    let device = DeviceRef::Name(nics.uuids[index].to_string());
    change_nic(
        &call,
        DeviceChange { action: DeviceAction::Remove, device, values: NicRequest::default() },
    )
}

fn change_nic(call: &Call, change: DeviceChange<NicRequest>) -> Opcodes {
    one(InstanceSetParams { nics: vec![change], ..InstanceSetParams::new(call.instance_name()?) })
}

/// Returns the index of the device in the path parameter `kind`.
fn find_device(
    call: &Call,
    kind: &str,
    uuids: &[Uuid],
    names: &[Option<String>],
) -> ApiResult<usize> {
    let key: String = call.parameter(kind)?;
    let by_index = key.parse().ok().filter(|index| *index < uuids.len());
    let by_uuid = uuids.iter().position(|uuid| uuid.to_string() == key);
    let by_name = names.iter().position(|name| name.as_ref() == Some(&key));
    by_index
        .or(by_uuid)
        .or(by_name)
        .ok_or_else(|| ApiError::not_found(format!("the instance has no {kind} {key:?}")))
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
