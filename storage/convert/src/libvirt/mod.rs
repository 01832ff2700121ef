//! Reads a machine from the XML of a libvirt domain, as `virsh dumpxml` prints it.
//!
//! That XML has the address of every device, so the guest keeps the names of its interfaces.

mod board;
mod devices;
mod firmware;
mod paths;
mod tuning;

use gantry_model::config::machine::InvalidMachine;
use gantry_model::params::ScsiController;
use gantry_model::units::MiB;
pub(crate) use paths::DomainFiles;

use crate::descriptor::{InvalidSize, parse_size};
use crate::element::{self, Element, XmlError};
use crate::layout::Layout;
use crate::machine::Machine;

/// The children of `domain` that are taken over, or that mean nothing to the guest.
#[rustfmt::skip]
const KNOWN_SETTINGS: &[&str] = &[
    "name", "uuid", "genid", "metadata", "memory", "currentMemory", "vcpu", "os", "features", "cpu",
    "clock", "on_poweroff", "on_reboot", "on_crash", "pm", "devices", "seclabel", "resource",
];

/// Why a domain cannot become an instance.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DomainError {
    #[error(transparent)]
    Xml(#[from] XmlError),
    #[error("it must be a domain of type kvm or qemu, on an x86 machine of type pc or q35")]
    NotQemu,
    #[error("the domain was running; shut it down, and run `virsh dumpxml` again")]
    Running,
    #[error("the domain has no uuid; use `virsh dumpxml`")]
    NoUuid,
    #[error("memory: {0}")]
    Memory(InvalidSize),
    #[error("PCI controller {0} is missing or of an unknown model; use `virsh dumpxml`")]
    Bridge(usize),
    #[error(transparent)]
    Board(#[from] InvalidMachine),
    #[error(
        "disk {0:?} is encrypted, or is no whole file or block device; copy it to a file first"
    )]
    DiskSource(String),
    /// A file of the firmware cannot be read.
    #[error("{0}")]
    File(String),
}

pub(crate) fn read(text: &str, files: &DomainFiles<'_>) -> Result<Machine, DomainError> {
    let document = element::parse(text)?;
    let domain = Element::root(&document);
    let model = domain.child("os").child("type").attribute("machine").unwrap_or("pc");
    let is_qemu = matches!(domain.attribute("type"), Some("kvm" | "qemu"));
    if domain.name() != "domain" || !is_qemu || !(model.starts_with("pc") || model == "q35") {
        return Err(DomainError::NotQemu);
    }
    if domain.attribute("id").is_some_and(|id| id != "-1") {
        return Err(DomainError::Running);
    }
    let mut machine = Machine { name: domain.text("name").to_owned(), ..Machine::default() };
    // Without it, the import would take the machine for a copy, and change its serial numbers.
    if !domain.child("uuid").exists() {
        return Err(DomainError::NoUuid);
    }
    machine.stored.insert("uuid".to_owned(), domain.text("uuid").to_owned());
    read_model(model, &mut machine);
    read_memory(domain, &mut machine)?;
    read_processors(domain, &mut machine);
    let board = board::read(domain.child("devices"))?;
    if model.contains("q35") && board.bridges.is_empty() {
        machine
            .report
            .change("interfaces", "Devices move behind a bridge, so interfaces get other names");
    }
    let is_q35 = model.contains("q35");
    let mut layout = Layout {
        board,
        is_q35,
        has_uefi: firmware::has_uefi(domain),
        scsi_controller: ScsiController::VirtioScsiPci,
        disks: Vec::new(),
        nics: Vec::new(),
    };
    devices::read(domain.child("devices"), files, &mut layout, &mut machine)?;
    devices::check_graphics_slot(domain.child("devices"), &layout.board, is_q35, &mut machine);
    layout.apply(&mut machine);
    devices::check_boot_device(domain, &mut machine);
    firmware::read(domain, files, &mut machine)?;
    tuning::read(domain, &mut machine);

    for other in domain.children().filter(|child| !KNOWN_SETTINGS.contains(&child.name())) {
        machine
            .report
            .lose("other settings", format!("The setting {:?} is left out", other.name()));
    }
    Ok(machine)
}

/// Distributions have versions of their own, such as `pc-q35-rhel9.4.0`, which no other QEMU knows.
fn read_model(model: &str, machine: &mut Machine) {
    let version = model.splitn(3, '-').nth(2).unwrap_or_default();
    if version.chars().all(|character| character.is_ascii_digit() || character == '.') {
        return machine.set_kvm("machine_version", model);
    }
    let family = if model.contains("q35") { "q35" } else { "pc" };
    machine.set_kvm("machine_version", family);
    machine.report.change("machine type", format!("The machine type {model:?} becomes {family}"));
}

fn read_memory(domain: Element<'_>, machine: &mut Machine) -> Result<(), DomainError> {
    let current = if domain.child("currentMemory").exists() { "currentMemory" } else { "memory" };
    for (parameter, name) in [("maxmem", "memory"), ("minmem", current)] {
        let unit = domain.child(name).attribute("unit").unwrap_or("KiB");
        let bytes = parse_size(domain.text(name), unit).map_err(DomainError::Memory)?;
        machine.backend.insert(parameter.to_owned(), MiB::from_bytes_floor(bytes).0.to_string());
    }
    Ok(())
}

fn read_processors(domain: Element<'_>, machine: &mut Machine) {
    let vcpu = domain.child("vcpu");
    let count = vcpu.attribute("current").unwrap_or(domain.text("vcpu"));
    machine.backend.extend(vcpu.exists().then(|| ("vcpus".to_owned(), count.to_owned())));
    let cpu = domain.child("cpu");
    let has_acpi = domain.child("features").child("acpi").exists();
    let has_unplugged = count != domain.text("vcpu");
    if has_unplugged && has_acpi {
        machine.set_kvm("max_vcpus", domain.text("vcpu"));
    }
    // The topology also counts the processors that are not plugged in.
    if has_unplugged && !has_acpi {
        machine
            .report
            .lose("CPUs", "The CPUs that are not plugged in, and their topology, are left out");
    } else {
        for level in ["sockets", "cores", "threads"] {
            if let Some(count) = cpu.child("topology").attribute(level) {
                machine.set_kvm(&format!("cpu_{level}"), count);
            }
        }
    }
    match (cpu.attribute("mode"), cpu.text("model")) {
        (Some("host-passthrough"), _) => machine.set_kvm("cpu_type", "host"),
        (None, "") => machine.set_kvm("cpu_type", "qemu64"),
        (None | Some("custom"), model) if !cpu.child("feature").exists() => {
            machine.set_kvm("cpu_type", model);
        }
        _ => machine.report.change("CPU model", "The CPU model becomes the cluster's default"),
    }
    if cpu.child("numa").exists() {
        machine.report.lose("NUMA", "The NUMA nodes are left out");
    }
    let features = domain.child("features");
    machine.set_kvm("acpi", &has_acpi.to_string());
    machine.set_kvm("hyperv", &features.child("hyperv").exists().to_string());
    let is_local = domain.child("clock").attribute("offset") == Some("localtime");
    machine.set_kvm("use_localtime", &is_local.to_string());
}
