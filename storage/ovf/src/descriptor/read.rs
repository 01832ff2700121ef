//! Reads a machine from OVF 1 or 2.
//!
//! Names are compared without their namespaces, which differ between versions and vendors.

use gantry_model::config::exports::Section;
use gantry_model::units::MiB;
use roxmltree::{Document, Node, ParsingOptions};

use super::{ETHERNET, MEMORY, PROCESSOR};
use crate::machine::{Disk, Image, Machine, NIC_FIELDS, explicit_value};

/// The maximum size of a descriptor. One with licenses in many languages has about 1 MiB.
pub(crate) const BYTES_MAX: usize = 4 << 20;

/// The maximum number of XML nodes. It limits the time and memory that a hostile descriptor takes.
const NODES_MAX: u32 = 50_000;

/// The reason why a descriptor is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DescriptorError {
    /// The parser's message is escaped, because it repeats parts of the file.
    #[error("its XML is refused: {}", .problem.to_string().escape_debug())]
    Xml { problem: roxmltree::Error },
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

/// An element that may be missing, in which case it has no children, attributes or text.
#[derive(Clone, Copy)]
struct Element<'a>(Option<Node<'a, 'a>>);

impl<'a> Element<'a> {
    fn children(self) -> impl Iterator<Item = Self> {
        let nodes = self.0.into_iter().flat_map(|node| node.children());
        nodes.filter(Node::is_element).map(|node| Self(Some(node)))
    }

    fn name(self) -> &'a str {
        self.0.map_or("", |node| node.tag_name().name())
    }

    fn children_named(self, name: &'static str) -> impl Iterator<Item = Self> {
        self.children().filter(move |child| child.name() == name)
    }

    fn child(self, name: &'static str) -> Self {
        self.children_named(name).next().unwrap_or(Self(None))
    }

    fn attribute(self, name: &str) -> Option<&'a str> {
        self.0?
            .attributes()
            .find(|attribute| attribute.name() == name)
            .map(|attribute| attribute.value())
    }

    /// The child `name` whose attribute `key` has this value.
    fn find(self, name: &'static str, key: &str, value: Option<&str>) -> Self {
        let matching = self
            .children_named(name)
            .find(|child| value.is_some() && child.attribute(key) == value);
        matching.unwrap_or(Self(None))
    }

    fn raw_text(self) -> &'a str {
        self.0.and_then(|node| node.text()).unwrap_or_default()
    }

    /// The trimmed text of a child.
    fn text(self, name: &'static str) -> &'a str {
        self.child(name).raw_text().trim()
    }

    fn parameters(self) -> Section {
        self.children()
            .map(|child| (child.name().to_owned(), child.raw_text().to_owned()))
            .collect()
    }
}

pub(crate) fn read(text: &str) -> Result<Machine, DescriptorError> {
    let options = ParsingOptions { nodes_limit: NODES_MAX, ..ParsingOptions::default() };
    let document = Document::parse_with_options(text, options)
        .map_err(|problem| DescriptorError::Xml { problem })?;
    let envelope = Element(Some(document.root_element()));
    if envelope.child("VirtualSystemCollection").0.is_some() {
        return Err(DescriptorError::SeveralMachines);
    }
    let system = envelope.child("VirtualSystem");
    if envelope.name() != "Envelope" || system.0.is_none() {
        return Err(DescriptorError::NoMachine);
    }
    let section = envelope.child("GanetiSection");
    let mut machine = read_ganeti_section(section)?;
    let name = Some(system.text("Name")).filter(|name| !name.is_empty());
    machine.name = name.or(system.attribute("id")).unwrap_or_default().to_owned();
    read_hardware(envelope, &mut machine)?;
    if machine.hypervisor.is_none() && has_uefi(system) {
        machine.hypervisor = Some("kvm".to_owned());
        machine.hv_params.insert("firmware".to_owned(), "uefi".to_owned());
    }
    for element in envelope.child("DiskSection").children_named("Disk") {
        let id = element.attribute("diskId");
        let disk = read_disk(element, envelope.child("References"));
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
        os: os.text(if os.child("Label").0.is_some() { "Label" } else { "Name" }).to_owned(),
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

/// Adds the processors, the memory and, unless Ganeti's section has them, the interfaces.
fn read_hardware(envelope: Element<'_>, machine: &mut Machine) -> Result<(), DescriptorError> {
    // An appliance may come in several sizes.
    let sizes = envelope.child("DeploymentOptionSection");
    let default = sizes.find("Configuration", "default", Some("true")).attribute("id");
    let default = default.or(sizes.child("Configuration").attribute("id"));
    let applies = |item: &Element<'_>| {
        let has_default = |ids: &str| ids.split_whitespace().any(|id| Some(id) == default);
        item.attribute("configuration").is_none_or(has_default)
            && item.attribute("bound").is_none_or(|bound| bound == "normal")
    };
    let lacks_nics = machine.nics.is_empty();
    let backend = &mut machine.backend;
    let minmem = backend.get("minmem").and_then(|value| value.parse::<u64>().ok());
    let items = envelope.child("VirtualSystem").child("VirtualHardwareSection").children();
    for item in items.filter(applies) {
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
            ETHERNET if lacks_nics => machine.nics.push(read_nic(item)),
            _ => {}
        }
    }
    Ok(())
}

fn read_nic(item: Element<'_>) -> Section {
    let network = item.text("Connection").to_ascii_lowercase();
    let mode = ["bridged", "routed"].into_iter().find(|mode| network.contains(mode));
    // Vendors separate the bytes with colons, hyphens or nothing.
    let digits = item.text("Address").replace([':', '-'], "").to_ascii_lowercase();
    let pairs: Vec<_> = digits.as_bytes().chunks(2).map(String::from_utf8_lossy).collect();
    let mac = explicit_value(&digits).map(|_| pairs.join(":"));
    let fields = [("mode", mode.map(str::to_owned)), ("mac", mac)];
    fields.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
}

/// Whether the machine uses UEFI, according to VMware's or VirtualBox's extension.
fn has_uefi(system: Element<'_>) -> bool {
    let vmware = system.child("VirtualHardwareSection").find("Config", "key", Some("firmware"));
    let virtualbox = system.child("Machine").child("Hardware").child("Firmware");
    vmware.attribute("value") == Some("efi")
        || virtualbox.attribute("type").is_some_and(|value| value.starts_with("EFI"))
}

fn read_disk(disk: Element<'_>, references: Element<'_>) -> Result<Disk, DiskElementError> {
    if disk.attribute("parentRef").is_some() {
        return Err(DiskElementError::HasParent);
    }
    let units = disk.attribute("capacityAllocationUnits").unwrap_or("byte");
    let capacity = parse_size(disk.attribute("capacity").unwrap_or("0"), units);
    let Some(id) = disk.attribute("fileRef") else {
        return Ok(Disk { capacity_bytes: capacity?, ..Disk::default() });
    };
    let file = references.find("File", "id", Some(id));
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
    };
    // The capacity may be a variable. Then the image's own size is used.
    Ok(Disk { capacity_bytes: capacity.unwrap_or(0), image: Some(image), ..Disk::default() })
}

/// Converts an amount in units such as `byte * 2^20` or `MegaBytes` to bytes.
fn parse_size(amount: &str, units: &str) -> Result<u64, InvalidSize> {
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
