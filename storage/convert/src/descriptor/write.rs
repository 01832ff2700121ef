//! Describes a machine in OVF 1.

use gantry_model::config::exports::Section;

use super::xml::XmlWriter;
use super::{DISK_DRIVE, ETHERNET, MEMORY, PROCESSOR, SCSI_CONTROLLER};
use crate::machine::{Machine, NIC_FIELDS};

const OVF_NAMESPACE: &str = "http://schemas.dmtf.org/ovf/envelope/1";
const CIM_NAMESPACE: &str = "http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2";

/// Lets other programs skip an element that they do not know.
const OPTIONAL_ATTRIBUTE: (&str, &str) = ("ovf:required", "false");

/// The SCSI controller's own address.
const CONTROLLER_UNIT: usize = 7;

/// Renders the descriptor. With `is_external`, Ganeti's section is omitted.
pub(crate) fn write(machine: &Machine, is_external: bool) -> String {
    let mut xml = XmlWriter::new();
    let namespaces = [
        ("xmlns", OVF_NAMESPACE),
        ("xmlns:ovf", OVF_NAMESPACE),
        ("xmlns:rasd", &format!("{CIM_NAMESPACE}/CIM_ResourceAllocationSettingData")),
        ("xmlns:vssd", &format!("{CIM_NAMESPACE}/CIM_VirtualSystemSettingData")),
        ("xmlns:vmw", "http://www.vmware.com/schema/ovf"),
    ];
    xml.open("Envelope", &namespaces);
    write_disks(&mut xml, machine);
    xml.open("NetworkSection", &[]);
    xml.write_leaf("Info", "One network for each interface");
    for (index, nic) in machine.nics.iter().enumerate() {
        xml.write_empty("Network", &[("ovf:name", &network_name(index, nic))]);
    }
    xml.close();
    if !is_external {
        write_ganeti_section(&mut xml, machine);
    }
    xml.open("VirtualSystem", &[("ovf:id", &machine.name)]);
    xml.write_leaf("Info", "An exported instance");
    xml.write_leaf("Name", &machine.name);
    // "Other 64-bit": VirtualBox would give an unknown system a 32-bit processor.
    xml.open("OperatingSystemSection", &[("ovf:id", "102")]);
    xml.write_leaf("Info", "The guest's operating system");
    xml.close();
    xml.open("VirtualHardwareSection", &[]);
    xml.write_leaf("Info", "The guest's hardware");
    xml.open("System", &[]);
    xml.write_leaf("vssd:ElementName", "Hardware family");
    xml.write_leaf("vssd:InstanceID", "0");
    xml.write_leaf("vssd:VirtualSystemIdentifier", &machine.name);
    xml.write_leaf("vssd:VirtualSystemType", if is_external { "vmx-10" } else { "ganeti-ovf" });
    xml.close();
    write_hardware(&mut xml, machine);
    xml.finish()
}

/// Ganeti creates one NIC per network and takes the NIC's mode from the network's name.
fn network_name(index: usize, nic: &Section) -> String {
    format!("{}{index}", nic.get("mode").map_or("network", String::as_str))
}

fn write_disks(xml: &mut XmlWriter, machine: &Machine) {
    let images = machine.disks.iter().enumerate();
    let images = images.filter_map(|(index, disk)| Some((index, disk, disk.image.as_ref()?)));
    xml.open("References", &[]);
    for (index, _, image) in images.clone() {
        let id = format!("file{index}");
        let size = image.file_bytes.unwrap_or(0).to_string();
        let mut attributes = vec![("ovf:id", &*id), ("ovf:href", &image.file), ("ovf:size", &size)];
        attributes.extend(image.is_gzip.then_some(("ovf:compression", "gzip")));
        xml.write_empty("File", &attributes);
    }
    xml.close();
    xml.open("DiskSection", &[]);
    xml.write_leaf("Info", "The guest's disks");
    for (index, disk, image) in images {
        let attributes = [
            ("ovf:diskId", &*format!("disk{index}")),
            ("ovf:fileRef", &format!("file{index}")),
            ("ovf:capacity", &disk.capacity_bytes.to_string()),
            ("ovf:format", &image.format),
        ];
        xml.write_empty("Disk", &attributes);
    }
    xml.close();
}

fn write_hardware(xml: &mut XmlWriter, machine: &Machine) {
    let mut n_items = 0;
    let mut item = |kind: &str, name: &str, fields: &[(&str, &str)]| {
        n_items += 1;
        let id = n_items.to_string();
        let common = [("ElementName", name), ("InstanceID", &id), ("ResourceType", kind)];
        // The schema requires the fields in alphabetical order.
        let sorted: Section = common
            .iter()
            .chain(fields)
            .map(|&(key, value)| (format!("rasd:{key}"), value.into()))
            .collect();
        xml.open("Item", &[]);
        for (name, text) in &sorted {
            xml.write_leaf(name, text);
        }
        xml.close();
        id
    };
    let amount =
        |name: &str| ("VirtualQuantity", machine.backend.get(name).map_or("", |value| value));
    item(PROCESSOR, "Processors", &[amount("vcpus")]);
    item(MEMORY, "Memory", &[("AllocationUnits", "byte * 2^20"), amount("maxmem")]);
    let mut controller = String::new();
    for index in 0..machine.disks.len() {
        // A controller has 15 free addresses.
        let bus = index / 15;
        let slot = index % 15;
        if slot == 0 {
            let fields = [("Address", &*bus.to_string()), ("ResourceSubType", "lsilogic")];
            controller = item(SCSI_CONTROLLER, &format!("scsi{bus}"), &fields);
        }
        let fields = [
            ("AddressOnParent", &*(slot + usize::from(slot >= CONTROLLER_UNIT)).to_string()),
            ("HostResource", &format!("ovf:/disk/disk{index}")),
            ("Parent", &controller),
        ];
        item(DISK_DRIVE, &format!("disk{index}"), &fields);
    }
    for (index, nic) in machine.nics.iter().enumerate() {
        let network = network_name(index, nic);
        let mut fields = vec![
            ("AutomaticAllocation", "true"),
            ("Connection", &network),
            ("ResourceSubType", "E1000"),
        ];
        fields
            .extend(nic.get("mac").filter(|mac| mac.contains(':')).map(|mac| ("Address", &**mac)));
        item(ETHERNET, &format!("nic{index}"), &fields);
    }
    if machine.hv_params.get("firmware").is_some_and(|firmware| firmware.starts_with("uefi")) {
        xml.write_empty(
            "vmw:Config",
            &[OPTIONAL_ATTRIBUTE, ("vmw:key", "firmware"), ("vmw:value", "efi")],
        );
    }
}

fn write_ganeti_section(xml: &mut XmlWriter, machine: &Machine) {
    xml.open("gnt:GanetiSection", &[("xmlns:gnt", "http://ganeti"), OPTIONAL_ATTRIBUTE]);
    xml.write_leaf("gnt:Version", "0");
    write_optional(xml, "DiskTemplate", machine.template.as_ref());
    write_optional(xml, "AutoBalance", machine.backend.get("auto_balance"));
    xml.write_leaf("gnt:Tags", &machine.tags.join(" "));
    write_parameters(xml, "gnt:Backend", &machine.backend);
    write_parameters(xml, "gnt:Settings", &machine.settings);
    write_parameters(xml, "gnt:Machine", &machine.stored);
    xml.open("gnt:OperatingSystem", &[]);
    // Ganeti passes the disks to the import script of this OS.
    xml.write_leaf("gnt:Name", gantry_model::config::exports::RAW_OS);
    xml.write_leaf("gnt:Label", &machine.os);
    write_parameters(xml, "gnt:Parameters", &machine.os_params);
    xml.close();
    xml.open("gnt:Hypervisor", &[]);
    write_optional(xml, "Name", machine.hypervisor.as_ref());
    write_parameters(xml, "gnt:Parameters", &machine.hv_params);
    write_parameters(xml, "gnt:Defaults", &machine.hv_defaults);
    xml.close();
    xml.open("gnt:Network", &[]);
    for (index, nic) in machine.nics.iter().enumerate() {
        xml.open("gnt:Nic", &[("ovf:name", &network_name(index, nic))]);
        for (key, element) in NIC_FIELDS {
            // Ganeti would turn these into `auto` if they were missing.
            let none = ["ip", "network"].contains(&key).then(|| "None".to_owned());
            write_optional(xml, element, nic.get(key).or(none.as_ref()));
        }
        xml.close();
    }
    xml.close();
    xml.open("gnt:Disks", &[]);
    for (index, disk) in machine.disks.iter().enumerate() {
        xml.open("gnt:Disk", &[("ovf:diskId", &format!("disk{index}"))]);
        write_optional(xml, "Name", disk.name.as_ref());
        write_optional(xml, "Mode", disk.mode.as_ref());
        xml.close();
    }
    xml.close();
    xml.close();
}

fn write_optional(xml: &mut XmlWriter, name: &str, text: Option<&String>) {
    if let Some(text) = text {
        xml.write_leaf(&format!("gnt:{name}"), text);
    }
}

fn write_parameters(xml: &mut XmlWriter, element: &'static str, parameters: &Section) {
    xml.open(element, &[]);
    for (name, value) in parameters {
        write_optional(xml, name, Some(value));
    }
    xml.close();
}
