//! The PCI bridges and controllers of a domain.

use gantry_model::config::machine::{Board, Bridge, BridgeModel, Controller, PciAddress};

use super::DomainError;
use crate::element::Element;

/// libvirt writes addresses in hexadecimal, and other numbers in decimal.
pub(super) fn number(element: Element<'_>, attribute: &str) -> Option<u8> {
    let text = element.attribute(attribute)?;
    text.strip_prefix("0x").map_or(text.parse(), |digits| u8::from_str_radix(digits, 16)).ok()
}

/// The address of a device that has a slot to itself.
pub(super) fn pci_address(device: Element<'_>) -> Option<PciAddress> {
    pci_slot(device).filter(|_| number(device.child("address"), "function").unwrap_or(0) == 0)
}

fn pci_slot(device: Element<'_>) -> Option<PciAddress> {
    let address = device.find("address", "type", Some("pci"));
    let slot = number(address, "slot")?;
    Some(match number(address, "bus")? {
        0 => PciAddress::Slot(slot),
        bus => PciAddress::Bridged { bus, slot },
    })
}

pub(super) fn read(devices: Element<'_>) -> Result<Board, DomainError> {
    let mut bridges: Vec<_> = devices
        .children_named("controller")
        .filter(|controller| controller.attribute("type") == Some("pci"))
        .filter(|controller| number(*controller, "index") != Some(0))
        .collect();
    bridges.sort_by_key(|bridge| number(*bridge, "index"));
    let mut board = Board::default();
    for (bus, element) in (1..).zip(bridges) {
        let has_next_index = number(element, "index").map(usize::from) == Some(bus);
        board
            .bridges
            .push(read_bridge(element).filter(|_| has_next_index).ok_or(DomainError::Bridge(bus))?);
    }
    let is_sata = |controller: &Element<'_>| controller.attribute("type") == Some("sata");
    // That of q35's chipset is not function 0 of its slot, so it has no address here.
    let added_sata = devices.children_named("controller").filter(is_sata).find_map(pci_address);
    board.controllers.extend(added_sata.map(|address| (Controller::Sata, address)));
    for (controller, element) in [
        (Controller::Balloon, devices.child("memballoon")),
        (Controller::Rng, devices.child("rng")),
        (Controller::Scsi, devices.find("controller", "type", Some("scsi"))),
        (Controller::Serial, devices.find("controller", "type", Some("virtio-serial"))),
    ] {
        board.controllers.extend(pci_address(element).map(|address| (controller, address)));
    }
    board.validate()?;
    Ok(board)
}

fn read_bridge(element: Element<'_>) -> Option<Bridge> {
    let target = element.child("target");
    let model = match element.attribute("model")? {
        "pcie-root-port" => BridgeModel::RootPort {
            chassis: number(target, "chassis")?,
            port: number(target, "port")?,
        },
        "pcie-to-pci-bridge" => BridgeModel::PcieToPci,
        "dmi-to-pci-bridge" => BridgeModel::DmiToPci,
        "pci-bridge" => BridgeModel::Pci { chassis: number(target, "chassisNr")? },
        _ => return None,
    };
    let address = element.child("address");
    Some(Bridge {
        model,
        address: pci_slot(element)?,
        function: number(address, "function")?,
        is_multifunction: address.attribute("multifunction") == Some("on"),
    })
}
