//! The network interfaces of a guest on QEMU's command line.

use gantry_host::Command;
use gantry_model::config::machine::{Attachment, Board, Machine, NIC_SLOTS};
use gantry_model::config::{GuestSpec, NICS_MAX, Nic};
use gantry_model::params::{BootDevice, DiskType, KvmParams, NicType};
use serde::{Deserialize, Serialize};

use super::devices::{boot_index, n_disk_slots};
use super::machine::{device_address, placed_machine};
use super::pci::with_virtual_function;
use super::{LaunchPlan, device_id, invalid};
use crate::error::HvError;

/// The I/O port and IRQ of each ISA card; cards cannot share them. The serial console has IRQ 4.
const ISA_CARDS: [(u32, u32); 5] = [(0x300, 9), (0x320, 10), (0x340, 11), (0x360, 3), (0x380, 5)];

/// The netdev backend that a NIC of a guest is connected to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NetdevBackend {
    /// Not connected: the NIC comes from a version without networking.
    Unconnected,
    /// QEMU's user-mode networking: the guest can open connections as a user of the node, but is
    /// not reachable itself.
    User,
    /// None: the NIC is a virtual function of one of the node's cards.
    VirtualFunction,
    /// A tap interface on the node.
    Tap {
        /// Whether the kernel moves the packets (vhost-net).
        vhost: bool,
    },
}

/// Returns the name of a NIC's tap interface. It never changes, and has the maximum length that
/// Linux allows.
#[must_use]
pub fn tap_name(nic: &Nic) -> String {
    let digits = nic.uuid.0.simple().to_string();
    format!("tap{}", &digits[..12])
}

/// Returns QEMU's device model for a NIC type.
fn device_model(nic_type: NicType) -> &'static str {
    match nic_type {
        NicType::Paravirtual => "virtio-net-pci",
        other => other.as_str(),
    }
}

/// Returns the number of queues per NIC. Only virtio supports more than one.
pub(crate) fn n_queues(params: &KvmParams) -> u32 {
    if params.nic_type == NicType::Paravirtual { params.virtio_net_queues } else { 1 }
}

/// Checks that the NICs fit into the machine, have valid MAC addresses and suit the boot order.
pub(crate) fn check(nics: &[Nic], n_disks: usize, params: &KvmParams) -> Result<(), HvError> {
    if nics.len() > NICS_MAX {
        let accepted = format!("at most {NICS_MAX}");
        return Err(invalid("number of interfaces", nics.len(), &accepted));
    }
    if params.nic_type == NicType::Ne2kIsa && nics.len() > ISA_CARDS.len() {
        let accepted = format!("at most {} with nic_type=ne2k_isa", ISA_CARDS.len());
        return Err(invalid("number of interfaces", nics.len(), &accepted));
    }
    if params.kernel_path.is_empty() && params.boot_order == BootDevice::Network {
        if nics.is_empty() {
            return Err(invalid("boot_order", "network", "disk, because there is no interface"));
        }
        if params.nic_type == NicType::Ne2kIsa {
            let accepted = "disk, because the firmware cannot boot from nic_type=ne2k_isa";
            return Err(invalid("boot_order", "network", accepted));
        }
    }
    let n_extra_nics = nics.len().saturating_sub(NIC_SLOTS.len());
    let n_pci_disks = if params.disk_type == DiskType::Paravirtual { n_disks } else { 0 };
    if n_pci_disks + n_extra_nics > n_disk_slots(params) {
        let accepted = format!(
            "at most {} together with {n_disks} disks",
            (NIC_SLOTS.len() + n_disk_slots(params)).saturating_sub(n_pci_disks)
        );
        return Err(invalid("number of interfaces", nics.len(), &accepted));
    }
    Ok(())
}

/// Returns how many NICs of the guest's type fit on their bus.
pub(crate) fn n_nics_max(params: &KvmParams) -> usize {
    if params.nic_type == NicType::Ne2kIsa { ISA_CARDS.len() } else { NICS_MAX }
}

/// Returns the `-device` properties with the bus address of a NIC, each after a comma.
fn bus_address(params: &KvmParams, board: &Board, attachment: Attachment) -> String {
    if params.nic_type == NicType::Ne2kIsa {
        let (port, interrupt) = ISA_CARDS[attachment.position as usize % ISA_CARDS.len()];
        return format!(",iobase={port:#x},irq={interrupt}");
    }
    device_address(params, board, attachment.pci)
}

/// Returns the NICs of a guest, each with its position.
fn nics_with_positions(spec: &GuestSpec) -> impl Iterator<Item = (usize, &Nic)> {
    let devices = placed_machine(spec).devices.nics;
    spec.nics.iter().map(move |nic| (devices[&nic.uuid].attachment.position as usize, nic))
}

/// Adds all NICs and their backends.
pub(crate) fn with_nics(mut command: Command, plan: &LaunchPlan<'_>) -> Command {
    let machine = placed_machine(plan.spec);
    let mut nics: Vec<_> = nics_with_positions(plan.spec).zip(plan.netdevs).collect();
    nics.sort_by_key(|((position, _), _)| *position);
    for ((position, nic), backend) in nics {
        if *backend == NetdevBackend::VirtualFunction {
            command = with_virtual_function(command, plan, &machine, nic);
            continue;
        }
        command = command
            .args(["-netdev", &netdev_option(plan.params, nic, *backend, position)])
            .args(["-device", &nic_device(plan.params, &machine, nic, *backend)]);
    }
    command
}

/// Returns the `-device` value for a NIC, which must be placed in `machine`.
pub(crate) fn nic_device(
    params: &KvmParams,
    machine: &Machine,
    nic: &Nic,
    backend: NetdevBackend,
) -> String {
    let stored = machine.devices.nics[&nic.uuid];
    let id = device_id("nic", &nic.uuid.to_string());
    let queues = n_queues(params);
    let address = bus_address(params, &machine.board, stored.attachment);
    let nic_type = stored.model.unwrap_or(params.nic_type);
    let mut card = format!("{}{address}", device_model(nic_type));
    if queues > 1 && matches!(backend, NetdevBackend::Tap { .. }) {
        // Two MSI-X vectors per queue, one for configuration changes and one for the control queue.
        card.push_str(&format!(",mq=on,vectors={}", 2 * queues + 2));
    }
    if nic_type == NicType::Paravirtual && !stored.has_vlan_filter {
        // See findings/qemu-migration-empties-vlan-filter.sh. The bridge filters anyway.
        card.push_str(",ctrl_vlan=off");
    }
    if let Some(mtu) = nic.mtu.filter(|_| nic_type == NicType::Paravirtual) {
        card.push_str(&format!(",host_mtu={mtu}"));
    }
    let boot = boot_index(params, BootDevice::Network, stored.attachment.boots);
    // An isolated QEMU could not read the boot ROM of a hot-plugged NIC.
    if boot.is_empty() && !stored.has_rom && nic_type != NicType::Ne2kIsa {
        card.push_str(",romfile=");
    }
    format!("{card},netdev=net-{id},mac={},id={id}{boot}", nic.mac)
}

/// Returns the `-netdev` value for the backend of a NIC.
pub(crate) fn netdev_option(
    params: &KvmParams,
    nic: &Nic,
    backend: NetdevBackend,
    position: usize,
) -> String {
    let id = device_id("nic", &nic.uuid.to_string());
    let queues = n_queues(params);
    let vhost = match backend {
        // An otherwise empty hub acts like an unplugged cable.
        NetdevBackend::Unconnected | NetdevBackend::VirtualFunction => {
            return format!("hubport,id=net-{id},hubid={position}");
        }
        NetdevBackend::User => return format!("user,id=net-{id}"),
        NetdevBackend::Tap { vhost } => vhost,
    };
    let mut option = format!("tap,id=net-{id},ifname={},script=no,downscript=no", tap_name(nic));
    if queues > 1 {
        option.push_str(&format!(",queues={queues}"));
    }
    if vhost {
        option.push_str(",vhost=on");
    }
    if !params.vnet_hdr {
        option.push_str(",vnet_hdr=off");
    }
    option
}
