//! Chooses the devices of a guest.

use gantry_model::config::GuestSpec;
use gantry_model::config::pci::{HostFunction, PciDevice};
use gantry_model::ids::NicUuid;
use gantry_model::names::{PciPoolName, join_names};
use serde::{Deserialize, Serialize};

use crate::error::HvError;

/// A device that belongs to a guest from before its start until its exit is recorded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PciAssignment {
    /// The functions that the guest has.
    pub device: PciDevice,
    /// Set if the device is one of the guest's NICs.
    pub port: Option<VirtualPort>,
}

impl PciAssignment {
    /// The port as it is named now. Since the start, its interface may have got another name, and
    /// after a reboot the virtual function may not exist.
    pub(crate) fn current_port(&self, host: &[HostFunction]) -> Option<VirtualPort> {
        let (interface, index) = find_port(&self.device, host)?;
        Some(VirtualPort { nic: self.port.as_ref()?.nic, interface, index })
    }
}

/// Where the MAC address and the VLAN of a virtual function are set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VirtualPort {
    /// The NIC whose settings it gets.
    pub nic: NicUuid,
    /// The network interface of the physical function.
    pub interface: String,
    /// The number of the virtual function on that interface.
    pub index: u32,
}

/// The devices that are not free, each with the name of what has it.
pub(crate) type Holders = Vec<(PciDevice, String)>;

/// Takes the first free and usable device of its pool for each of the guest's needs. A guest
/// therefore usually gets the same devices at each start.
pub(crate) fn assign_devices(
    spec: &GuestSpec,
    host: &[HostFunction],
    mut holders: Holders,
) -> Result<Vec<PciAssignment>, HvError> {
    let whole = spec.pci_devices.iter().map(|pool| (pool.clone(), None));
    let nics = spec.nics.iter().filter_map(|nic| Some((nic.pci_pool()?, Some(nic.uuid))));
    let mut assignments = Vec::new();
    for (pool, nic) in whole.chain(nics) {
        let assignment = choose(spec, &pool, nic, host, &holders)?;
        holders.push((assignment.device.clone(), spec.name.to_string()));
        assignments.push(assignment);
    }
    Ok(assignments)
}

fn choose(
    spec: &GuestSpec,
    pool: &PciPoolName,
    nic: Option<NicUuid>,
    host: &[HostFunction],
    holders: &Holders,
) -> Result<PciAssignment, HvError> {
    let mut refusals = Vec::new();
    for device in spec.pci_pools.get(pool).into_iter().flatten() {
        if let Some((_, guest)) = holders.iter().find(|(held, _)| held.overlaps(device)) {
            refusals.push(format!("{guest} has {device}"));
        } else if let Err(obstacle) = device.check(host) {
            refusals.push(obstacle.to_string());
        } else {
            let port = find_port(device, host);
            // Without the settings of a NIC, a virtual function would reach every VLAN.
            if nic.is_some() != port.is_some() {
                refusals.push(format!("{device} is another kind of device"));
                continue;
            }
            let port = nic.zip(port).map(|(nic, (interface, index))| VirtualPort {
                nic,
                interface,
                index,
            });
            return Ok(PciAssignment { device: device.clone(), port });
        }
    }
    let reasons =
        if refusals.is_empty() { "it has none here".to_owned() } else { join_names(refusals) };
    Err(HvError::NoPciDevice { pool: pool.clone(), reasons })
}

/// The interface and the index of a network card's virtual function.
fn find_port(device: &PciDevice, host: &[HostFunction]) -> Option<(String, u32)> {
    let function = HostFunction::find(host, device.addresses().next()?).ok()?;
    let origin = function.virtual_function.filter(|_| function.is_network_card())?;
    let card = HostFunction::find(host, origin.physical_function).ok()?;
    Some((card.interface.clone()?, origin.index))
}
