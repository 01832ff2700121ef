//! The devices of other vendors' packages.

use gantry_model::config::exports::ExportConfig;

use crate::fixture::{Fixture, read_config};

/// An `Item` with these `KEY=VALUE` words as its children.
fn item(attributes: &str, fields: &str) -> String {
    let fields = fields.split(' ').filter_map(|field| field.split_once('='));
    let children: String = fields.map(|(key, value)| format!("<{key}>{value}</{key}>")).collect();
    format!("<Item {attributes}>{children}</Item>")
}

/// Imports a machine whose package lists the disks `d1` to `d4`, with that many MiB.
fn import(hardware: &[String], extension: &str) -> (ExportConfig, String) {
    let disk = |mib| format!("<Disk diskId='d{mib}' capacity='{}' parentRef=''/>", mib << 20);
    let mut fixture = Fixture::new();
    let descriptor = format!(
        "<Envelope><DiskSection>{}</DiskSection>
         <DeploymentOptionSection><Configuration id='small'/></DeploymentOptionSection>
         <VirtualSystem id='vm'><VirtualHardwareSection>{}</VirtualHardwareSection>{extension}
         </VirtualSystem></Envelope>",
        [1_u32, 2, 3, 4].map(disk).concat(),
        hardware.concat()
    );
    fixture.write("in/vm.ovf", descriptor);
    let export = fixture.run("import @in/vm.ovf").unwrap();
    (read_config(&export), fixture.changes.join("\n"))
}

fn disk_sizes(config: &ExportConfig) -> Vec<&str> {
    (0..).map_while(|index| config.get("instance", &format!("disk{index}_size"))).collect()
}

#[test]
fn disks_are_ordered_by_controller_and_address() {
    let hardware = [
        item("", "ResourceType=6 InstanceID=1 Address=1"),
        item("", "ResourceType=6 InstanceID=2 Address=0"),
        item("", "ResourceType=17 Parent=1 AddressOnParent=0 HostResource=ovf:/disk/d1"),
        item("", "ResourceType=17 Parent=2 AddressOnParent=10 HostResource=/disk/d2"),
        item("", "ResourceType=17 Parent=2 AddressOnParent=9 HostResource=ovf://disk/d3"),
    ];
    assert_eq!(disk_sizes(&import(&hardware, "").0), ["3", "2", "1"]);
}

#[test]
fn only_the_drives_of_the_default_size_count() {
    let hardware = [
        item("", "ResourceType=17 InstanceID=1 HostResource=/disk/d1"),
        item("configuration='small'", "ResourceType=17 InstanceID=1 HostResource=/disk/d2"),
        item("configuration='large'", "ResourceType=17 InstanceID=2 HostResource=/disk/d3"),
    ];
    assert_eq!(disk_sizes(&import(&hardware, "").0), ["2"]);
}

#[test]
fn secure_boot_and_the_tpm_are_kept() {
    let hardware = [
        item("", "ResourceType=1 ResourceSubType=vmware.vtpm"),
        "<Config key='firmware' value='efi'/>".to_owned(),
        "<Config key='bootOptions.efiSecureBootEnabled' value='true'/>".to_owned(),
    ];
    let (config, changes) = import(&hardware, "");
    assert_eq!(config.get("hypervisor", "firmware"), Some("uefi-secure"));
    assert_eq!(config.get("hypervisor", "tpm"), Some("True"));
    assert!(changes.contains("The TPM is new"), "{changes}");
}

#[test]
fn each_device_that_is_left_out_is_named() {
    let hardware = [
        item("", "ResourceType=15 ElementName=cd1 HostResource=ovf:/file/setup"),
        item("", "ResourceType=10 ResourceSubType=VmxNet2"),
    ];
    let (_, changes) = import(&hardware, "");
    for text in [r#""cd1" is left out, with its medium "setup""#, r#"no longer a "VmxNet2""#] {
        assert!(changes.contains(text), "{changes}");
    }
}

#[test]
fn a_virtualbox_interface_keeps_its_model_and_address() {
    let extension = "<Machine><Hardware><Network><Adapter MACAddress='080027000001'/>
        <Adapter enabled='true' MACAddress='08002700000A'/></Network></Hardware></Machine>";
    let (config, _) = import(&[item("", "ResourceType=10 ResourceSubType=E1000")], extension);
    assert_eq!(config.get("instance", "nic0_mac"), Some("08:00:27:00:00:0a"));
    assert_eq!(config.get("hypervisor", "nic_type"), Some("e1000"));
}

#[test]
fn each_drive_gets_a_copy_of_a_disk_that_they_share() {
    let hardware = [
        item("", "ResourceType=17 InstanceID=1 HostResource=/disk/d2"),
        item("", "ResourceType=17 InstanceID=2 HostResource=/disk/d2"),
    ];
    assert_eq!(disk_sizes(&import(&hardware, "").0), ["2", "2"]);
}

#[test]
fn an_empty_disk_takes_its_size_from_a_property() {
    let mut fixture = Fixture::new();
    let descriptor = "<Envelope>
        <DiskSection><Disk diskId='d' fileRef='' capacity='${size}'/></DiskSection>
        <VirtualSystem id='vm'>
        <ProductSection><Property key='size' value='3145728'/></ProductSection>
        </VirtualSystem></Envelope>";
    fixture.write("in/vm.ovf", descriptor);
    assert_eq!(disk_sizes(&read_config(&fixture.run("import @in/vm.ovf").unwrap())), ["3"]);
}
