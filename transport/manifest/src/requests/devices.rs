//! The disks and interfaces of an instance.

use gantry_api as api;
use gantry_model::config::firewall::{AntiSpoof, RuleSetList};
use gantry_model::ids::DiskUuid;
use gantry_model::names::{DEVICE_NAME_EXPECTED, InstanceName, is_device_name};
use gantry_model::opcodes::{
    DeviceAction, DeviceChange, DeviceRef, DiskValues, InstanceGrowDisk, IpChoice, NicRequest,
    OpRequest, Precondition,
};
use gantry_model::units::MiB;
use uuid::Uuid;

use super::Defaults;
use crate::{InputError, parse_list, parse_optional};

/// The change that appends a disk.
pub fn add_disk(new: api::NewDisk) -> Result<DeviceChange<DiskValues>, InputError> {
    if new.name.as_ref().is_some_and(|name| !is_device_name(name)) {
        return Err(InputError::new("/name", format!("it must be {DEVICE_NAME_EXPECTED}")));
    }
    let size = Some(MiB(new.size_mib.into()));
    Ok(addition(DiskValues { size, name: new.name, ..DiskValues::default() }))
}

/// The opcode that gives a disk a new size.
#[must_use]
pub fn grow_disk(instance: InstanceName, index: u32, uuid: DiskUuid, size: MiB) -> OpRequest {
    let op = InstanceGrowDisk::new(instance.clone(), index, size);
    let mut request = OpRequest::from(InstanceGrowDisk { absolute: true, ..op });
    // The opcode takes an index, which an earlier job may give to another disk.
    request.common.expected.push(Precondition::Disk { instance, index, uuid });
    request
}

/// The change that appends a device.
pub fn addition<V>(values: V) -> DeviceChange<V> {
    DeviceChange { action: DeviceAction::Add, device: DeviceRef::LAST, values }
}

/// The change of a device. It has the UUID, because an earlier job may change the indexes.
pub fn modification<V>(device: Uuid, values: V) -> DeviceChange<V> {
    let device = DeviceRef::Name(device.to_string());
    DeviceChange { action: DeviceAction::Modify, device, values }
}

/// The change that removes a device.
#[must_use]
pub fn removal<V: Default>(device: Uuid) -> DeviceChange<V> {
    DeviceChange { action: DeviceAction::Remove, ..modification(device, V::default()) }
}

/// Converts an interface, and fills in the defaults of its network.
pub fn nic_request(new: api::NewInterface, defaults: &Defaults) -> Result<NicRequest, InputError> {
    let mut nic = parse_nic(new)?;
    // The master reports an unknown network, without telling a member which networks exist.
    if let Some(&has_pool) = nic.requested_network().and_then(|name| defaults.has_pool.get(name)) {
        if has_pool && nic.ip6.is_none() {
            nic.ip.get_or_insert(IpChoice::Pool);
        }
        if defaults.is_member {
            nic.antispoof.get_or_insert(if has_pool { AntiSpoof::Ip } else { AntiSpoof::Mac });
        }
    }
    Ok(nic)
}

pub(crate) fn parse_nic(new: api::NewInterface) -> Result<NicRequest, InputError> {
    let rule_sets = new.rule_sets.map(|names| parse_list("/rule_sets", &names)).transpose()?;
    Ok(NicRequest {
        network: parse_optional("/network", new.network)?,
        ip: parse_optional("/ip", new.ip)?,
        ip6: parse_optional("/ip6", new.ip6)?,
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
    })
}

/// The protection of an interface as the API shows it.
#[must_use]
pub fn to_antispoof(checked: Option<AntiSpoof>) -> api::AntiSpoof {
    match checked {
        None | Some(AntiSpoof::Off) => api::AntiSpoof::Off,
        Some(AntiSpoof::Mac) => api::AntiSpoof::Mac,
        Some(AntiSpoof::Ip) => api::AntiSpoof::Ip,
    }
}
