//! The node's PCI devices on QEMU's command line.

use gantry_host::Command;
use gantry_model::config::Nic;
use gantry_model::config::machine::Machine;
use gantry_model::config::pci::HostPciAddress;
use gantry_model::params::BootDevice;

use super::devices::boot_index;
use super::machine::device_address;
use super::{LaunchPlan, device_id, is_q35};

/// The first bus and chassis number for host devices. The machine's own bridges have lower ones.
const FIRST_BUS: usize = 128;

/// QEMU's property `host` does not take domains above 0xffff.
fn vfio_device(address: HostPciAddress) -> String {
    format!("vfio-pci,sysfsdev=/sys/bus/pci/devices/{address}")
}

/// Puts a virtual function at the address of its NIC, which keeps its name in the guest that way.
pub(super) fn with_virtual_function(
    mut command: Command,
    plan: &LaunchPlan<'_>,
    machine: &Machine,
    nic: &Nic,
) -> Command {
    let attachment = machine.devices.nics[&nic.uuid].attachment;
    let place = device_address(plan.params, &machine.board, attachment.pci);
    let id = device_id("nic", &nic.uuid.to_string());
    let boot = boot_index(plan.params, BootDevice::Network, attachment.boots);
    let own = plan.pci.iter().filter(|one| one.port.as_ref().is_some_and(|p| p.nic == nic.uuid));
    for address in own.flat_map(|assignment| assignment.device.addresses()) {
        command =
            command.arg("-device").arg(format!("{}{place},id={id}{boot}", vfio_device(address)));
    }
    command
}

/// Adds the devices that are not NICs. They must come last, because QEMU would put a later device
/// that names no bus behind the expander.
pub(super) fn with_host_devices(mut command: Command, plan: &LaunchPlan<'_>) -> Command {
    let mut devices = plan.pci.iter().filter(|assignment| assignment.port.is_none()).peekable();
    if devices.peek().is_none() {
        return command;
    }
    let is_express = is_q35(plan.params);
    // Root ports on the main bus would renumber the bus of the NICs, and so rename them.
    command = command.arg("-device").arg(if is_express {
        format!("pxb-pcie,id=host-bus,bus=pcie.0,bus_nr={FIRST_BUS}")
    } else {
        format!("pci-bridge,id=host-bus,bus=pci.0,chassis_nr={FIRST_BUS}")
    });
    for (index, assignment) in devices.enumerate() {
        let mut slot = format!("bus=host-bus,addr={:#x}", index + 1);
        if is_express {
            let chassis = FIRST_BUS + index;
            let port = format!("pcie-root-port,id=host-port{index},{slot},chassis={chassis}");
            command = command.arg("-device").arg(port);
            slot = format!("bus=host-port{index},addr=0x0");
        }
        let has_several = assignment.device.functions.len() > 1;
        // A guest looks for further functions only if there is a function 0.
        for (function, address) in assignment.device.addresses().enumerate() {
            let multifunction = if has_several && function == 0 { ",multifunction=on" } else { "" };
            command = command.arg("-device").arg(format!(
                "{},id=host{index}-{function},{slot}.{function}{multifunction}",
                vfio_device(address)
            ));
        }
    }
    command
}
