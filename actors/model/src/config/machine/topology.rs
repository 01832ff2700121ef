//! The PCI bridges of a machine that libvirt has started, and the rules for addresses on them.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::{Board, Machine, PciAddress, is_default};

/// Maximum number of bridges. virt-install creates 14, and a forged export could otherwise put
/// thousands into the cluster's state. Bus numbers must fit into a byte.
const BRIDGES_MAX: usize = 64;

/// The last slot of a PCI bus. On the root bus of q35 it belongs to the chipset.
pub(super) const LAST_SLOT: u8 = 31;

/// The last function of a PCI slot.
const LAST_FUNCTION: u8 = 7;

/// A PCI bridge. The bus behind entry N of [`Board::bridges`] is bus N + 1, as in libvirt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Bridge {
    pub model: BridgeModel,
    /// On the root bus, or behind an earlier bridge.
    pub address: PciAddress,
    /// The function in that slot, from 0 to 7.
    #[serde(default, skip_serializing_if = "is_default")]
    pub function: u8,
    /// Function 0 needs this if its slot has other functions. It is stored because a migration
    /// fails if it differs, and libvirt also allows it without other functions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_multifunction: bool,
}

/// A kind of PCI bridge, with the numbers that it reports to the guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum BridgeModel {
    /// libvirt's `pcie-root-port`, for one device. Each one needs a chassis of its own.
    RootPort { chassis: u8, port: u8 },
    /// libvirt's `pcie-to-pci-bridge`, for conventional PCI devices on q35.
    PcieToPci,
    /// libvirt's `dmi-to-pci-bridge`, which older versions use instead. It has no hotplug.
    DmiToPci,
    /// libvirt's `pci-bridge`. The chassis is at least 1.
    Pci { chassis: u8 },
}

impl BridgeModel {
    /// The slots behind the bridge. A hotplug controller takes slot 0.
    pub(super) fn slots(self) -> RangeInclusive<u8> {
        match self {
            Self::RootPort { .. } => 0..=0,
            Self::PcieToPci | Self::Pci { .. } => 1..=LAST_SLOT,
            Self::DmiToPci => 0..=LAST_SLOT,
        }
    }
}

/// A stored machine cannot exist.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct InvalidMachine {
    /// The path of the field in the machine's JSON, such as `board.bridges[2].address`.
    pub field: String,
    /// What is wrong with its value.
    pub problem: String,
}

fn invalid(field: impl Into<String>, problem: impl Into<String>) -> InvalidMachine {
    InvalidMachine { field: field.into(), problem: problem.into() }
}

/// Returns the bridge in front of a bus, or `None` for the root bus and for a missing one.
pub(super) fn find_bridge(bridges: &[Bridge], bus: u8) -> Option<&Bridge> {
    bridges.get(usize::from(bus).checked_sub(1)?)
}

/// The field that uses each function of each address.
#[derive(Default)]
struct AddressUsers(BTreeMap<(PciAddress, u8), String>);

impl AddressUsers {
    /// Records that `field` uses an address, which must exist on the root bus or behind `bridges`.
    fn add(
        &mut self,
        bridges: &[Bridge],
        field: String,
        address: PciAddress,
        function: u8,
    ) -> Result<(), InvalidMachine> {
        let slots = match address {
            PciAddress::Slot(_) => 1..=LAST_SLOT,
            PciAddress::Bridged { bus, .. } => {
                let Some(bridge) = find_bridge(bridges, bus) else {
                    return Err(invalid(field, format!("no earlier bridge provides bus {bus}")));
                };
                bridge.model.slots()
            }
        };
        if !slots.contains(&address.slot()) {
            let range = format!("{} to {}", slots.start(), slots.end());
            return Err(invalid(field, format!("{address} is not among the bus's slots {range}")));
        }
        match self.0.entry((address, function)) {
            Entry::Occupied(user) => {
                Err(invalid(field, format!("{address} is already used by {}", user.get())))
            }
            Entry::Vacant(entry) => {
                entry.insert(field);
                Ok(())
            }
        }
    }
}

impl Board {
    /// Whether it has bridges that only q35 can have.
    #[must_use]
    pub fn has_q35_bridges(&self) -> bool {
        self.bridges.iter().any(|bridge| !matches!(bridge.model, BridgeModel::Pci { .. }))
    }

    /// Whether a disk or NIC can be added or removed at this address while the guest runs.
    #[must_use]
    pub fn has_hotplug_at(&self, address: PciAddress) -> bool {
        match address {
            PciAddress::Slot(_) => !self.has_q35_bridges(),
            PciAddress::Bridged { bus, .. } => find_bridge(&self.bridges, bus)
                .is_some_and(|bridge| bridge.model != BridgeModel::DmiToPci),
        }
    }

    /// Returns the number under which the guest sees a bus. The firmware counts the bridges depth
    /// first by their addresses, whatever their order in the list is.
    #[must_use]
    pub fn guest_bus_number(&self, bus: u8) -> usize {
        // The slots and functions that lead to each bus, beginning with the root bus.
        let mut paths: Vec<Vec<(u8, u8)>> = vec![Vec::new()];
        for bridge in &self.bridges {
            let mut path = match bridge.address {
                PciAddress::Slot(_) => Vec::new(),
                PciAddress::Bridged { bus: parent, .. } => {
                    paths.get(usize::from(parent)).cloned().unwrap_or_default()
                }
            };
            path.push((bridge.address.slot(), bridge.function));
            paths.push(path);
        }
        let own = paths.get(usize::from(bus));
        paths.iter().filter(|path| Some(*path) < own).count()
    }

    /// Checks that each bridge and controller has an existing address of its own.
    ///
    /// # Errors
    /// The first field that is wrong.
    pub fn validate(&self) -> Result<(), InvalidMachine> {
        self.collect_address_users().map(|_| ())
    }

    fn collect_address_users(&self) -> Result<AddressUsers, InvalidMachine> {
        if self.bridges.len() > BRIDGES_MAX {
            return Err(invalid("board.bridges", format!("more than {BRIDGES_MAX} bridges")));
        }
        let mut users = AddressUsers::default();
        let mut used_chassis = BTreeSet::new();
        for (index, bridge) in self.bridges.iter().enumerate() {
            let field = |name: &str| format!("board.bridges[{index}].{name}");
            // A bridge can only be behind an earlier one, which also rules out cycles.
            users.add(&self.bridges[..index], field("address"), bridge.address, bridge.function)?;
            if bridge.function > LAST_FUNCTION {
                return Err(invalid(field("function"), format!("it is above {LAST_FUNCTION}")));
            }
            let is_function_0 = |other: &Bridge| {
                other.address == bridge.address && other.function == 0 && other.is_multifunction
            };
            if bridge.function > 0 && !self.bridges.iter().any(is_function_0) {
                let problem = "its slot needs a bridge with function 0 and is_multifunction";
                return Err(invalid(field("function"), problem));
            }
            match bridge.model {
                BridgeModel::RootPort { chassis, .. } => {
                    if !matches!(bridge.address, PciAddress::Slot(_)) {
                        let problem = "a root port must be on the root bus";
                        return Err(invalid(field("address"), problem));
                    }
                    if !used_chassis.insert(chassis) {
                        let problem = format!("another root port has chassis {chassis}");
                        return Err(invalid(field("model"), problem));
                    }
                }
                BridgeModel::Pci { chassis: 0 } => {
                    return Err(invalid(field("model"), "the chassis must be at least 1"));
                }
                BridgeModel::Pci { .. } | BridgeModel::PcieToPci | BridgeModel::DmiToPci => {}
            }
        }
        for (controller, address) in &self.controllers {
            users.add(&self.bridges, format!("board.controllers.{controller}"), *address, 0)?;
        }
        Ok(users)
    }
}

impl Machine {
    /// Checks the board, and that each disk and NIC with a PCI address has an existing one of its
    /// own. [`Machine::place`] would move such a device, which breaks a migration.
    ///
    /// # Errors
    /// The first field that is wrong.
    pub fn validate(&self) -> Result<(), InvalidMachine> {
        let mut users = self.board.collect_address_users()?;
        for (id, disk) in &self.devices.disks {
            if let Some(address) = disk.attachment.pci {
                let field = format!("devices.disks.{id}.attachment.pci");
                users.add(&self.board.bridges, field, address, 0)?;
            }
        }
        for (id, nic) in &self.devices.nics {
            if let Some(address) = nic.attachment.pci {
                let field = format!("devices.nics.{id}.attachment.pci");
                users.add(&self.board.bridges, field, address, 0)?;
            }
        }
        Ok(())
    }
}
