//! The details of a domain's devices and life cycle. Each is kept, or listed as lost.

use gantry_model::params::{DiskAio, DiskCache, DiskDiscard, DiskErrorPolicy};

use super::devices::{is_hard_disk, target_name};
use crate::element::Element;
use crate::machine::Machine;

/// The highest value of `virtio_net_queues`.
const QUEUES_MAX: u32 = 8;

/// The children of `os` and `features` that are taken over, or that QEMU chooses in the same way.
const KNOWN_OS: &[&str] = &["type", "loader", "nvram", "firmware", "boot", "kernel"];
const KNOWN_FEATURES: &[&str] = &["acpi", "apic", "pae", "hyperv", "smm", "vmport"];

pub(super) fn read(domain: Element<'_>, machine: &mut Machine) {
    let devices = domain.child("devices");
    read_life_cycle(domain, machine);
    read_disk_drivers(devices, machine);
    read_queues(devices, machine);
    if let Some(keymap) = devices.child("graphics").attribute("keymap") {
        machine.set_kvm("keymap", keymap);
    }
    for input in devices.children_named("input") {
        if input.attribute("bus").is_some_and(|bus| bus != "ps2") {
            let kind = input.attribute("type").unwrap_or_default();
            machine
                .report
                .lose("devices", format!("The input device {kind:?} is left out; see usb_mouse"));
        }
    }
    if devices.children_named("serial").count() > 1 {
        machine.report.lose("serial ports", "Only the first serial port is kept");
    }
    if devices.child("memballoon").attribute("model") == Some("none") {
        machine.report.change("balloon", "The guest gets a memory balloon");
    }
    for (parent, known) in [("os", KNOWN_OS), ("features", KNOWN_FEATURES), ("clock", &[])] {
        let mut names: Vec<_> = domain.child(parent).children().map(Element::name).collect();
        names.dedup();
        for name in names.into_iter().filter(|name| !known.contains(name)) {
            machine
                .report
                .lose("other settings", format!("The setting {name:?} of {parent:?} is left out"));
        }
    }
}

fn read_life_cycle(domain: Element<'_>, machine: &mut Machine) {
    if domain.text("on_reboot") == "destroy" {
        machine.set_kvm("reboot_behavior", "exit");
    }
    for event in ["on_poweroff", "on_reboot", "on_crash"] {
        let action = domain.text(event);
        let is_kept = match action {
            "" | "destroy" => true,
            "restart" => event != "on_poweroff",
            _ => false,
        };
        if !is_kept {
            machine
                .report
                .lose("life cycle", format!("The action {action:?} of {event:?} is left out"));
        }
    }
}

/// An instance has one value for all its disks, so it keeps those on which they agree.
fn read_disk_drivers(devices: Element<'_>, machine: &mut Machine) {
    let disks: Vec<_> = devices.children().filter(|device| is_hard_disk(*device)).collect();
    for attribute in ["cache", "io", "discard", "error_policy", "detect_zeroes", "iothread"] {
        let values: Vec<_> =
            disks.iter().map(|disk| disk.child("driver").attribute(attribute)).collect();
        let shared = values.first().filter(|first| values.iter().all(|value| value == *first));
        if let Some(Some(value)) = shared
            && let Some(parameter) = find_disk_parameter(attribute, value, machine)
        {
            machine.set_kvm(parameter, value);
            continue;
        }
        for (disk, value) in disks.iter().zip(values) {
            let Some(value) = value else { continue };
            let name = target_name(*disk);
            machine
                .report
                .lose("disks", format!("Disk {name:?} loses its setting {attribute}={value:?}"));
        }
    }
}

/// The parameter for an attribute of a disk's driver, if it accepts this value.
fn find_disk_parameter(attribute: &str, value: &str, machine: &Machine) -> Option<&'static str> {
    let bypasses_cache = machine.hv_params.get("disk_cache").is_some_and(|cache| cache == "none");
    match attribute {
        "cache" => DiskCache::from_name(value).map(|_| "disk_cache"),
        "io" if value == DiskAio::Native.as_str() && !bypasses_cache => None,
        "io" => DiskAio::from_name(value).map(|_| "disk_aio"),
        "discard" => DiskDiscard::from_name(value).map(|_| "disk_discard"),
        "error_policy" => DiskErrorPolicy::from_name(value).map(|_| "disk_error"),
        _ => None,
    }
}

fn read_queues(devices: Element<'_>, machine: &mut Machine) {
    let queues = devices.children_named("interface").map(|nic| nic.child("driver"));
    let queues: Vec<_> = queues.map(|driver| driver.attribute("queues").unwrap_or("1")).collect();
    let Some(first) = queues.iter().find(|count| **count != "1") else { return };
    let is_valid = first.parse().is_ok_and(|count| (1..=QUEUES_MAX).contains(&count));
    let is_virtio = |nic: Element<'_>| {
        nic.child("model").attribute("type").is_some_and(|model| model.starts_with("virtio"))
    };
    let is_valid = is_valid && devices.children_named("interface").all(is_virtio);
    if is_valid && queues.iter().all(|count| count == first) {
        machine.set_kvm("virtio_net_queues", first);
    } else {
        machine
            .report
            .lose("interfaces", "The interfaces lose their setting \"queues\"".to_owned());
    }
}
