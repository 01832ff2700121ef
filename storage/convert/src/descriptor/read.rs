//! Reads a machine from OVF 1 or 2.

use gantry_model::units::MiB;

use super::hardware::{Hardware, disk_id};
use super::{MEMORY, PROCESSOR};
use crate::element::{self, Element, XmlError};
use crate::machine::{Disk, Image, Machine, NIC_FIELDS, explicit_value};
use crate::settings::Settings;

/// The maximum size of a descriptor. One with licenses in many languages has about 1 MiB.
pub(crate) const BYTES_MAX: usize = 4 << 20;

/// The reason why a descriptor is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DescriptorError {
    #[error(transparent)]
    Xml(#[from] XmlError),
    #[error("it has a VirtualSystemCollection; export each machine separately")]
    SeveralMachines,
    #[error("it must have an Envelope with a VirtualSystem (OVF 1 or 2)")]
    NoMachine,
    #[error("the Version of GanetiSection must be 0, not {0:?}")]
    GanetiVersion(String),
    #[error("memory: {0}")]
    Memory(InvalidSize),
    #[error("Disk {id:?}: {problem}")]
    Disk { id: String, problem: DiskElementError },
}

/// The reason why a `Disk` element, or the `File` that it refers to, is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DiskElementError {
    #[error("parentRef is not supported; export the machine without snapshots")]
    HasParent,
    #[error("References must have a File {id:?}")]
    MissingFile { id: String },
    #[error("join the chunks of {file:?} with cat, and remove its chunkSize")]
    Chunked { file: String },
    #[error("compression must be gzip, not {0:?}")]
    Compression(String),
    #[error(transparent)]
    Capacity(#[from] InvalidSize),
}

/// An amount and units that cannot be converted to bytes.
#[derive(Debug, thiserror::Error)]
#[error("{amount:?} {units:?} must be a size like \"8\" \"byte * 2^20\"")]
pub(crate) struct InvalidSize {
    amount: String,
    units: String,
}

pub(crate) fn read(text: &str) -> Result<Machine, DescriptorError> {
    let document = element::parse(text)?;
    let envelope = Element::root(&document);
    if envelope.child("VirtualSystemCollection").exists() {
        return Err(DescriptorError::SeveralMachines);
    }
    let system = envelope.child("VirtualSystem");
    if envelope.name() != "Envelope" || !system.exists() {
        return Err(DescriptorError::NoMachine);
    }
    let section = envelope.child("GanetiSection");
    let mut machine = read_ganeti_section(section)?;
    let name = Some(system.text("Name")).filter(|name| !name.is_empty());
    machine.name = name.or(system.attribute("id")).unwrap_or_default().to_owned();
    let hardware = Hardware::new(envelope);
    read_sizes(&hardware, &mut machine)?;
    if machine.nics.is_empty() {
        machine.nics = hardware.nics();
        machine.networks = hardware.networks();
    }
    if machine.hypervisor.is_none() {
        hardware.choose_devices(&mut machine);
    }

    for element in select_disks(envelope.child("DiskSection"), &hardware, &mut machine.report) {
        let id = element.attribute("diskId");
        let disk = read_disk(element, envelope);
        let disk = disk.map_err(|problem| DescriptorError::Disk {
            id: id.unwrap_or_default().to_owned(),
            problem,
        })?;
        let extra = section.child("Disks").find("Disk", "diskId", id);
        let text = |name| Some(extra.text(name).to_owned()).filter(|value| !value.is_empty());
        machine.disks.push(Disk { name: text("Name"), mode: text("Mode"), ..disk });
    }
    Ok(machine)
}

fn read_ganeti_section(section: Element<'_>) -> Result<Machine, DescriptorError> {
    let version = section.text("Version");
    if !["", "0"].contains(&version) {
        return Err(DescriptorError::GanetiVersion(version.to_owned()));
    }
    let os = section.child("OperatingSystem");
    let hypervisor = section.child("Hypervisor");
    let mut backend = section.child("Backend").parameters();
    backend.extend(
        explicit_value(section.text("AutoBalance")).map(|value| ("auto_balance".to_owned(), value)),
    );
    let nic = |nic: Element<'_>| {
        let field =
            |(key, name): (&str, _)| Some((key.to_owned(), explicit_value(nic.text(name))?));
        NIC_FIELDS.into_iter().filter_map(field).collect()
    };
    let tags =
        section.text("Tags").split(|character: char| character == ',' || character.is_whitespace());
    Ok(Machine {
        os: os.text(if os.child("Label").exists() { "Label" } else { "Name" }).to_owned(),
        os_params: os.child("Parameters").parameters(),
        hypervisor: explicit_value(hypervisor.text("Name")),
        hv_params: hypervisor.child("Parameters").parameters(),
        hv_defaults: hypervisor.child("Defaults").parameters(),
        backend,
        settings: section.child("Settings").parameters(),
        stored: section.child("Machine").parameters(),
        template: explicit_value(section.text("DiskTemplate")),
        tags: tags.filter(|tag| !tag.is_empty()).map(str::to_owned).collect(),
        nics: section.child("Network").children_named("Nic").map(nic).collect(),
        ..Machine::default()
    })
}

/// Returns the disks that are in the drives, in the order in which the guest sees them.
fn select_disks<'a>(
    section: Element<'a>,
    hardware: &Hardware<'a>,
    report: &mut Settings,
) -> Vec<Element<'a>> {
    let mut unused: Vec<_> = section.children_named("Disk").collect();
    let mut disks = Vec::new();
    for drive in hardware.drives() {
        let id = disk_id(drive);
        // Appliances fill several drives with copies of one empty disk.
        let disk = section.find("Disk", "diskId", Some(id));
        if disk.exists() {
            disks.push(disk);
        } else {
            report.lose("disks", format!("The drive for {id:?} has no disk"));
        }
        unused.retain(|disk| disk.attribute("diskId") != Some(id));
    }
    if disks.is_empty() {
        return unused;
    }
    for disk in unused.iter().filter(|disk| disk.attribute("fileRef").is_some()) {
        let id = disk.attribute("diskId").unwrap_or_default();
        report.lose("disks", format!("Disk {id:?} is left out, because it is in no drive"));
    }
    // oVirt marks the disk that boots.
    disks.sort_by_key(|disk| disk.attribute("boot") != Some("true"));
    disks
}

/// Adds the processors and the memory.
fn read_sizes(hardware: &Hardware<'_>, machine: &mut Machine) -> Result<(), DescriptorError> {
    let backend = &mut machine.backend;
    let minmem = backend.get("minmem").and_then(|value| value.parse::<u64>().ok());
    for item in &hardware.items {
        let quantity = item.text("VirtualQuantity");
        match item.text("ResourceType") {
            PROCESSOR => {
                backend.extend(explicit_value(quantity).map(|value| ("vcpus".to_owned(), value)));
            }
            MEMORY => {
                let units = Some(item.text("AllocationUnits")).filter(|value| !value.is_empty());
                let memory = parse_size(quantity, units.unwrap_or("MB"));
                let mib = MiB::from_bytes_floor(memory.map_err(DescriptorError::Memory)?).0;
                backend.insert("maxmem".to_owned(), mib.to_string());
                backend.insert("minmem".to_owned(), minmem.unwrap_or(mib).min(mib).to_string());
            }
            _ => {}
        }
    }
    Ok(())
}

fn read_disk(disk: Element<'_>, envelope: Element<'_>) -> Result<Disk, DiskElementError> {
    if disk.attribute("parentRef").is_some_and(|parent| !parent.is_empty()) {
        return Err(DiskElementError::HasParent);
    }
    let units = disk.attribute("capacityAllocationUnits").unwrap_or("byte");
    let capacity = disk.attribute("capacity").unwrap_or("0");
    let capacity = parse_size(resolve_property(capacity, envelope).unwrap_or(capacity), units);
    let Some(id) = disk.attribute("fileRef").filter(|id| !id.is_empty()) else {
        return Ok(Disk { capacity_bytes: capacity?, ..Disk::default() });
    };
    let file = envelope.child("References").find("File", "id", Some(id));
    let Some(name) = file.attribute("href") else {
        return Err(DiskElementError::MissingFile { id: id.to_owned() });
    };
    if file.attribute("chunkSize").is_some() {
        return Err(DiskElementError::Chunked { file: name.to_owned() });
    }
    let is_gzip = match file.attribute("compression") {
        None | Some("" | "identity") => false,
        Some("gzip") => true,
        Some(other) => return Err(DiskElementError::Compression(other.to_owned())),
    };
    let image = Image {
        file: name.strip_prefix("./").unwrap_or(name).to_owned(),
        file_bytes: file.attribute("size").and_then(|size| size.parse().ok()),
        format: disk.attribute("format").unwrap_or_default().to_owned(),
        is_gzip,
        ..Image::default()
    };
    // The capacity may be a variable. Then the image's own size is used.
    Ok(Disk { capacity_bytes: capacity.unwrap_or(0), image: Some(image), ..Disk::default() })
}

/// Returns the default value of the property if `text` is `${KEY}`.
fn resolve_property<'a>(text: &str, envelope: Element<'a>) -> Option<&'a str> {
    let key = text.strip_prefix("${")?.strip_suffix('}')?;
    let mut sections = envelope.child("VirtualSystem").children_named("ProductSection");
    sections.find_map(|section| section.find("Property", "key", Some(key)).attribute("value"))
}

/// Converts an amount in units such as `byte * 2^20` or `MegaBytes` to bytes.
pub(crate) fn parse_size(amount: &str, units: &str) -> Result<u64, InvalidSize> {
    let power = |text: &str| {
        let (base, exponent) = text.strip_prefix("byte*")?.split_once('^')?;
        base.parse::<u64>().ok()?.checked_pow(exponent.parse().ok()?)
    };
    let factor = match units.to_ascii_lowercase().replace(' ', "").trim_end_matches('s') {
        "b" | "byte" => Some(1),
        "kb" | "kib" | "kilobyte" | "kibibyte" => Some(1 << 10),
        "mb" | "mib" | "megabyte" | "mebibyte" => Some(1 << 20),
        "gb" | "gib" | "gigabyte" | "gibibyte" => Some(1 << 30),
        other => power(other),
    };
    let product = factor.and_then(|factor| amount.parse::<u64>().ok()?.checked_mul(factor));
    product.ok_or_else(|| InvalidSize { amount: amount.to_owned(), units: units.to_owned() })
}
