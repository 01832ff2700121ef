//! The devices of a machine from VMware, VirtualBox or oVirt, and their equivalents under kvm.

use std::collections::BTreeMap;

use gantry_model::config::exports::Section;

use super::{
    DISK_DRIVE, ETHERNET, IDE_CONTROLLER, LOGICAL_DISK, MEMORY, OTHER_CONTROLLER, PROCESSOR,
    SCSI_CONTROLLER,
};
use crate::element::Element;
use crate::machine::{IDE_DISKS_MAX, Machine, explicit_value};

/// A device. Elements with the same `InstanceID` describe one device, and the last value counts.
pub(super) struct Item<'a>(Vec<Element<'a>>);

impl<'a> Item<'a> {
    pub(super) fn text(&self, name: &'static str) -> &'a str {
        let mut values = self.0.iter().map(|element| element.text(name));
        values.rfind(|text| !text.is_empty()).unwrap_or_default()
    }

    fn kind(&self) -> &'a str {
        self.text("ResourceType")
    }

    /// A package may offer several models.
    fn has_model(&self, model: &str) -> bool {
        let mut models = self.text("ResourceSubType").split([' ', ',', '.']);
        models.any(|offered| offered.eq_ignore_ascii_case(model))
    }

    fn number(&self, name: &'static str) -> u32 {
        self.text(name).parse().unwrap_or(u32::MAX)
    }
}

/// Vendors write `ovf:/disk/ID`, `/disk/ID`, `ovf://disk/ID` or `GROUP/ID`.
pub(super) fn disk_id<'a>(drive: &Item<'a>) -> &'a str {
    drive.text("HostResource").rsplit('/').next().unwrap_or_default()
}

/// The devices of an appliance's default size.
pub(super) struct Hardware<'a> {
    system: Element<'a>,
    pub(super) items: Vec<Item<'a>>,
}

impl<'a> Hardware<'a> {
    pub(super) fn new(envelope: Element<'a>) -> Self {
        let sizes = envelope.child("DeploymentOptionSection");
        let default = sizes.find("Configuration", "default", Some("true")).attribute("id");
        let default = default.or(sizes.child("Configuration").attribute("id"));
        let applies = |item: &Element<'_>| {
            let has_default = |ids: &str| ids.split_whitespace().any(|id| Some(id) == default);
            item.name().ends_with("Item")
                && item.attribute("configuration").is_none_or(has_default)
                && item.attribute("bound").is_none_or(|bound| bound == "normal")
        };
        let system = envelope.child("VirtualSystem");
        let mut items: Vec<Item<'a>> = Vec::new();
        let mut indexes = BTreeMap::new();
        for element in system.child("VirtualHardwareSection").children().filter(applies) {
            let id = element.text("InstanceID");
            let index = *indexes.entry((id, element.text("ResourceType"))).or_insert(items.len());
            // Some packages repeat an id by mistake, so only a size's own element is merged.
            match items.get_mut(index) {
                Some(item) if !id.is_empty() && element.attribute("configuration").is_some() => {
                    item.0.push(element);
                }
                _ => items.push(Item(vec![element])),
            }
        }
        Self { system, items }
    }

    /// By controller and address. The kinds of controllers keep the order of their first drives.
    pub(super) fn drives(&self) -> Vec<&Item<'a>> {
        let mut drives: Vec<_> = self
            .items
            .iter()
            .filter(|item| [DISK_DRIVE, LOGICAL_DISK].contains(&item.kind()))
            .collect();
        let kinds: Vec<_> =
            drives.iter().map(|drive| self.controller(drive).map(Item::kind)).collect();
        drives.sort_by_cached_key(|drive| {
            let controller = self.controller(drive);
            let rank = kinds.iter().position(|kind| *kind == controller.map(Item::kind));
            let bus = controller.map(|controller| controller.number("Address"));
            (rank, bus, drive.number("Parent"), drive.number("AddressOnParent"))
        });
        drives
    }

    fn controller(&self, drive: &Item<'a>) -> Option<&Item<'a>> {
        let parent = Some(drive.text("Parent")).filter(|id| !id.is_empty())?;
        self.items.iter().find(|item| item.text("InstanceID") == parent)
    }

    fn adapters(&self) -> impl Iterator<Item = &Item<'a>> {
        self.items.iter().filter(|item| item.kind() == ETHERNET)
    }

    fn virtualbox(&self) -> Element<'a> {
        self.system.child("Machine").child("Hardware")
    }

    fn vmware_setting(&self, key: &str) -> Option<&'a str> {
        self.system
            .child("VirtualHardwareSection")
            .find("Config", "key", Some(key))
            .attribute("value")
    }

    pub(super) fn nics(&self) -> Vec<Section> {
        let adapters = self.virtualbox().child("Network").children_named("Adapter");
        let mut enabled = adapters.filter(|adapter| adapter.attribute("enabled") == Some("true"));
        let nics = self.adapters().map(|item| {
            let virtualbox = enabled.next().and_then(|adapter| adapter.attribute("MACAddress"));
            let macs =
                [item.text("MACAddress"), item.text("Address"), virtualbox.unwrap_or_default()];
            read_nic(item.text("Connection"), macs.into_iter().find_map(explicit_value))
        });
        nics.collect()
    }

    /// The network of each interface that names one.
    pub(super) fn networks(&self) -> BTreeMap<usize, String> {
        let names = self.adapters().map(|item| item.text("Connection").to_owned());
        names.enumerate().filter(|(_, name)| !name.is_empty()).collect()
    }

    /// Sets the parameters that give the guest its devices, and lists those that it will lack.
    pub(super) fn choose_devices(&self, machine: &mut Machine) {
        self.choose_firmware(machine);
        self.choose_disk_type(machine);
        self.choose_nic_type(machine);
        let kept = [
            PROCESSOR,
            MEMORY,
            IDE_CONTROLLER,
            SCSI_CONTROLLER,
            OTHER_CONTROLLER,
            ETHERNET,
            DISK_DRIVE,
            LOGICAL_DISK,
        ];
        let others = self.items.iter().filter(|item| !kept.contains(&item.kind()));
        for item in others.filter(|item| !item.has_model("vtpm")) {
            let names = ["ElementName", "Caption", "ResourceSubType"].map(|name| item.text(name));
            let name = names.into_iter().find(|name| !name.is_empty()).unwrap_or(item.kind());
            machine.report.lose(
                "devices",
                match disk_id(item) {
                    "" => format!("Device {name:?} is left out"),
                    medium => format!("Device {name:?} is left out, with its medium {medium:?}"),
                },
            );
        }
        if self
            .system
            .children_named("ProductSection")
            .any(|section| section.child("Property").exists())
        {
            machine
                .report
                .lose("properties", "The guest gets no OVF properties, so set it up by hand");
        }
    }

    fn choose_firmware(&self, machine: &mut Machine) {
        let ovirt = self.system.text("BiosType");
        let virtualbox = self.virtualbox().child("Firmware").attribute("type");
        if self.vmware_setting("firmware") == Some("efi")
            || virtualbox.is_some_and(|kind| kind.starts_with("EFI"))
            || ["2", "3"].contains(&ovirt)
        {
            let keys = ["bootOptions.efiSecureBootEnabled", "uefi.secureBoot.enabled"];
            let is_secure =
                ovirt == "3" || keys.iter().any(|key| self.vmware_setting(key) == Some("true"));
            machine.set_kvm("firmware", if is_secure { "uefi-secure" } else { "uefi" });
            machine.report.lose("UEFI variables", "UEFI's boot entries and keys are new");
        }
        let module = self.virtualbox().child("TrustedPlatformModule").attribute("type");
        if module.is_some_and(|kind| kind != "None")
            || self.items.iter().any(|item| item.has_model("vtpm"))
        {
            machine.set_kvm("tpm", "True");
            machine
                .report
                .lose("TPM", "The TPM is new, so encrypted disks need their recovery keys");
        }
    }

    fn choose_disk_type(&self, machine: &mut Machine) {
        let drives = self.drives();
        let controllers: Vec<_> =
            drives.iter().filter_map(|drive| self.controller(drive)).collect();
        let Some(first) = controllers.first() else { return };
        let is_sata = first.has_model("ahci");
        let vmware = [("virtualscsi", "pvscsi"), ("lsilogicsas", "mptsas1068")];
        let vmware = vmware.into_iter().find(|(model, _)| first.has_model(model));
        // Debian's OVMF cannot boot from those two.
        let has_uefi = machine.hv_params.contains_key("firmware");
        if first.has_model("virtio") {
            machine.set_kvm("disk_type", "paravirtual");
        } else if first.has_model("virtioscsi") {
            machine.set_kvm("disk_type", "scsi-hd");
            machine.set_kvm("scsi_controller_type", "virtio-scsi-pci");
        } else if let Some((_, controller)) = vmware.filter(|_| !has_uefi) {
            machine.set_kvm("disk_type", "scsi-hd");
            machine.set_kvm("scsi_controller_type", controller);
        } else if (is_sata || first.kind() == IDE_CONTROLLER) && drives.len() <= IDE_DISKS_MAX {
            machine.set_kvm("disk_type", "ide");
            if is_sata {
                machine.set_kvm("machine_version", "q35");
            }
        } else {
            return machine.report.change("disks", format!(
                "The disks leave their controller {:?}; a guest without virtio drivers needs -H \
                 kvm:disk_type=ide",
                first.text("ResourceSubType")
            ));
        }
        if controllers.iter().any(|other| other.kind() != first.kind()) {
            machine.report.change("disks", "All disks are on the controller of the first one");
        }
    }

    fn choose_nic_type(&self, machine: &mut Machine) {
        let models = [
            ("virtio", "paravirtual"),
            ("virtio-net", "paravirtual"),
            ("e1000", "e1000"),
            ("e1000e", "e1000e"),
            ("vmxnet3", "vmxnet3"),
            ("pcnet32", "pcnet"),
        ];
        let Some(first) = self.adapters().next() else { return };
        let chosen = models.into_iter().find(|(model, _)| first.has_model(model));
        if let Some((_, nic_type)) = chosen {
            machine.set_kvm("nic_type", nic_type);
        }
        for (index, nic) in self.adapters().enumerate() {
            if chosen.is_none_or(|(model, _)| !nic.has_model(model)) {
                machine.report.change("interfaces", format!(
                    "Interface {index} is no longer a {:?}; a guest without virtio drivers needs \
                     -H kvm:nic_type=e1000",
                    nic.text("ResourceSubType")
                ));
            }
        }
        machine.report.change(
            "interfaces",
            "Interfaces that Linux names by their slot, such as ens192, get other names",
        );
    }
}

fn read_nic(network: &str, mac: Option<String>) -> Section {
    let network = network.to_ascii_lowercase();
    let mode = ["bridged", "routed"].into_iter().find(|mode| network.contains(mode));
    // Vendors separate the bytes with colons, hyphens or nothing.
    let mac = mac.map(|text| {
        let digits = text.replace([':', '-'], "").to_ascii_lowercase();
        Vec::from_iter(digits.as_bytes().chunks(2).map(String::from_utf8_lossy)).join(":")
    });
    let fields = [("mode", mode.map(str::to_owned)), ("mac", mac)];
    fields.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
}
