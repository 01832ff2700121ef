//! Tests of the generated QEMU command line.
//!
//! covers: H146 H153 H155 H156 H170 H171

use gantry_model::config::{DiskLocation, DiskMode, Nic, NicMode, Volume};
use gantry_model::ids::{DiskUuid, InstanceUuid, NicUuid, RunEpoch};
use gantry_model::names::InstanceName;
use gantry_model::params::{
    BootDevice, DiskAio, DiskCache, DiskDiscard, DiskType, FakeParams, GraphicsCard, NicType,
    RebootBehavior, ScsiController, SecurityModel,
};
use gantry_model::units::MiB;
use uuid::Uuid;

use super::*;
use crate::kvm::cmdline::display::{DisplayBind, parse_bind};

mod stored_machine;

fn disk(index: u32) -> Volume {
    Volume {
        uuid: DiskUuid(Uuid::from_u128(
            0xd15c_0000_0000_0000_0000_0000_0000_0000 + u128::from(index),
        )),
        instance: InstanceUuid(Uuid::nil()),
        index,
        size: MiB(1),
        mode: DiskMode::Rw,
        replica: None,
        firmware: None,
        location: DiskLocation::Fake,
    }
}

fn nic(mac: &str) -> Nic {
    Nic::new(NicUuid(Uuid::from_u128(0x41c0_0000 << 96)), mac.parse().expect("valid"))
}

pub(crate) fn spec(n_disks: u32, params: KvmParams) -> GuestSpec {
    GuestSpec {
        instance: InstanceUuid(Uuid::from_u128(7)),
        name: InstanceName::new("web1.example").expect("a name"),
        hvparams: params.into(),
        memory: MiB(128),
        vcpus: 2,
        disks: (0..n_disks).map(disk).collect(),
        nics: Vec::new(),
        epoch: RunEpoch(1),
        network_port: None,
        tags: Vec::new(),
        uid_pool: Vec::new(),
        limits: Default::default(),
        networks: Default::default(),
        machine: Default::default(),
        dimms: Vec::new(),
        balloon: None,
        cpu_level: 0,
        cloud_init: None,
        host_key_seed: Default::default(),
        pci_devices: Vec::new(),
        pci_pools: Default::default(),
        metadata: None,
    }
}

fn command_line(spec: &GuestSpec) -> String {
    let disk_path = |disk: &Volume| {
        let path = PathBuf::from(format!("/disks/{}.raw", disk.index));
        if disk.index == 1 { DiskPath::BlockDevice(path) } else { DiskPath::File(path) }
    };
    let disks: Vec<DiskPath> = spec.disks.iter().map(disk_path).collect();
    let dir = RunDir::new(Path::new("/s,1"), spec.instance);
    let params = kvm_params(spec).expect("kvm");
    let accelerator = Accelerator::Tcg;
    let cables: Vec<NetdevBackend> = spec.nics.iter().map(|_| NetdevBackend::Unconnected).collect();
    let bind = parse_bind(params, spec.name.as_str(), spec.network_port).expect("accepted");
    let DisplayBind::Resolved(display) = bind else { panic!("an interface is looked up") };
    let disks = &disks;
    let netdevs = &cables;
    let display = &display;
    command(&LaunchPlan { spec, params, disks, netdevs, pci: &[], display, dir: &dir, accelerator })
        .line()
}

fn check_error(spec: &GuestSpec) -> String {
    check(spec).expect_err("not accepted").to_string()
}

#[test]
fn complete_command_line_of_a_default_guest() {
    let dir = "/s,1/run/kvm/00000000-0000-0000-0000-000000000007";
    let escaped = dir.replace(',', ",,");
    let expected = format!(
        "/usr/bin/qemu-system-x86_64 -name web1.example \
         -uuid 00000000-0000-0000-0000-000000000007 -no-user-config -nodefaults \
         -machine type=pc,acpi=on -accel tcg -smp cpus=2 -rtc base=utc \
         -display none -action reboot=reset,shutdown=poweroff -S -daemonize \
         -pidfile {dir}/pid -d strace -D {dir}/log \
         -chardev socket,id=monitor0,path={escaped}/qmp,server=on,wait=off \
         -mon chardev=monitor0,mode=control \
         -chardev socket,id=serial0,path={escaped}/serial,server=on,wait=off \
         -device isa-serial,chardev=serial0 \
         -m size=131080K -device virtio-balloon-pci,id=balloon0 -vga std \
         -device virtio-rng-pci,id=gantry-rng"
    );
    assert_eq!(command_line(&spec(0, KvmParams::default())), expected);
}

#[test]
fn memory_and_hotpluggable_cpus_are_split_among_numa_nodes() {
    let params = KvmParams { numa_nodes: "1:3:1".into(), max_vcpus: 4, ..KvmParams::default() };
    let line = command_line(&spec(0, params));
    assert_contains_all(
        &line,
        &["memdev=ram0,cpus=0-1", "memdev=ram1,cpus=2-2", "memdev=ram2,cpus=3-3"],
    );
    assert_contains_all(&line, &[r#""host-nodes":[3]"#, r#""policy":"bind""#, "cpus=2,maxcpus=4"]);
    let count = |mebibytes: u64| line.matches(&format!("\"size\":{}", mebibytes << 20)).count();
    assert_eq!((count(42), count(44)), (2, 1), "{line}");
}

// covers: H15
#[test]
fn pci_reservations_shift_and_reduce_the_disk_slots() {
    let params = KvmParams { kvm_pci_reservations: 26, ..KvmParams::default() };
    assert_contains_all(&command_line(&spec(2, params.clone())), &["addr=0x1a", "addr=0x1b"]);
    assert!(check_error(&spec(3, params)).contains("at most 2"));
}

#[test]
fn memory_in_huge_pages_has_its_exact_size() {
    let params = KvmParams { mem_path: "/dev/hugepages".into(), ..KvmParams::default() };
    assert!(command_line(&spec(0, params)).contains(" -m size=128M "));
}

#[test]
fn paravirtual_disks_have_fixed_slots_and_the_first_boots() {
    let line = command_line(&spec(2, KvmParams::default()));
    let node0 = r#""node-name":"node-disk0""#;
    assert!(line.contains(node0) && line.contains(r#""filename":"/disks/0.raw""#), "{line}");
    let device0 = "virtio-blk-pci,addr=0xc,drive=node-disk0,id=disk-d15c0000-0000-0000,bootindex=1";
    assert!(line.contains(device0), "{line}");
    assert!(line.contains("virtio-blk-pci,addr=0xd,drive=node-disk1,id=disk-"), "{line}");
    assert_eq!(line.matches("bootindex").count(), 1, "{line}");
    assert!(line.contains(r#""driver":"host_device""#), "the second is a block device: {line}");
}

#[test]
fn ide_bus_layout_depends_on_the_machine_type() {
    let ide = KvmParams { disk_type: DiskType::Ide, ..KvmParams::default() };
    let line = command_line(&spec(4, ide.clone()));
    for address in ["bus=ide.0,unit=0", "bus=ide.0,unit=1", "bus=ide.1,unit=0", "bus=ide.1,unit=1"]
    {
        assert!(line.contains(&format!("ide-hd,{address},drive=")), "{address}: {line}");
    }
    let q35 = KvmParams { machine_version: "pc-q35-7.2".into(), ..ide.clone() };
    let line = command_line(&spec(2, q35));
    assert!(line.contains("-machine type=pc-q35-7.2,acpi=on"), "{line}");
    assert!(line.contains("ide-hd,bus=ide.1,unit=0,drive="), "{line}");
    assert!(check(&spec(4, ide.clone())).is_ok());
    assert!(check_error(&spec(5, ide)).contains("at most 4 with disk_type=ide"));
}

#[test]
fn a_kernel_gets_its_arguments_and_the_console() {
    let params = KvmParams {
        kernel_path: "/boot/vmlinuz".into(),
        initrd_path: "/boot/initrd".into(),
        kernel_args: "ro quiet".into(),
        ..KvmParams::default()
    };
    let line = command_line(&spec(1, params.clone()));
    let boot = "-kernel /boot/vmlinuz -initrd /boot/initrd \
                -append 'root=/dev/vda1 ro quiet console=ttyS0,38400'";
    assert!(line.contains(boot), "{line}");
    assert!(!line.contains("bootindex"), "{line}");
    let silent = KvmParams { serial_console: false, initrd_path: String::new(), ..params };
    let line = command_line(&spec(0, silent));
    assert!(line.contains("-kernel /boot/vmlinuz -append 'root=/dev/vda1 ro quiet'"), "{line}");
    assert!(!line.contains("serial"), "{line}");
}

#[test]
fn acpi_off_sets_the_machine_property_and_warns() {
    let params = KvmParams { acpi: false, ..KvmParams::default() };
    let spec = spec(0, params);
    assert!(command_line(&spec).contains("-machine type=pc,acpi=off"));
    let warnings = check(&spec).expect("accepted");
    assert!(warnings[0].starts_with("acpi is off"), "{warnings:?}");
}

#[test]
fn nics_without_a_mode_are_unconnected() {
    let mut spec = spec(0, KvmParams::default());
    spec.nics = vec![nic("aa:00:00:12:34:56")];
    let line = command_line(&spec);
    assert!(line.contains("-netdev hubport,id=net-nic-41c00000-0000-0000,hubid=0"), "{line}");
    assert!(line.contains("virtio-net-pci,addr=0x1c,"), "{line}");
    assert!(line.contains(",mac=aa:00:00:12:34:56,"), "{line}");
}

#[test]
fn errors_name_the_field_the_value_and_the_accepted_values() {
    let error_with = |change: fn(&mut KvmParams)| {
        let mut params = KvmParams::default();
        change(&mut params);
        check_error(&spec(1, params))
    };
    assert!(
        error_with(|params| params.virtio_net_queues = 9)
            .starts_with("virtio_net_queues \"9\" is not")
    );
    assert_eq!(
        error_with(|params| params.boot_order = BootDevice::Cdrom),
        "boot_order \"cdrom\" is not valid: it needs cdrom_image_path"
    );
    assert!(error_with(|params| params.kvm_extra = "-a 'b".into()).starts_with("kvm_extra"));
    assert!(
        error_with(|params| params.usb_devices = "joystick".into())
            .starts_with("usb_devices \"joystick\"")
    );
    assert!(error_with(|params| params.soundhw = "organ".into()).contains("ac97"));
    let vnc = error_with(|params| params.vnc_bind_address = "0.0.0.0".into());
    assert!(vnc.contains("no network port"), "{vnc}");
    assert!(error_with(|params| params.boot_order = BootDevice::Network).contains("no interface"));
    assert!(
        error_with(|params| params.machine_version = "pc,accel=kvm".into())
            .starts_with("machine_version")
    );
    assert!(error_with(|params| params.kernel_path = "vmlinuz".into()).contains("absolute"));
    assert!(
        error_with(|params| params.initrd_path = "/initrd".into()).contains("with kernel_path")
    );
}

#[test]
fn zero_or_excessive_resources_are_rejected() {
    let good = spec(1, KvmParams::default());
    assert!(check_error(&GuestSpec { memory: MiB(0), ..good.clone() }).starts_with("memory"));
    assert!(check_error(&GuestSpec { vcpus: 0, ..good.clone() }).starts_with("vcpus"));
    assert!(check(&spec(16, KvmParams::default())).is_ok());
    assert!(check_error(&spec(17, KvmParams::default())).contains("at most 16"));
    let mut read_only = good.clone();
    read_only.disks[0].mode = DiskMode::Ro;
    assert!(check_error(&read_only).starts_with("disk mode"));
    let fake = GuestSpec { hvparams: FakeParams::default().into(), ..good };
    assert_eq!(check_error(&fake), "hypervisor \"fake\" is not valid: it must be kvm");
}

fn command_line_with(change: impl FnOnce(&mut KvmParams)) -> String {
    let mut params = KvmParams::default();
    change(&mut params);
    let mut spec = spec(2, params);
    spec.network_port = Some(11_002);
    check(&spec).expect("accepted");
    command_line(&spec)
}

fn assert_contains_all(line: &str, parts: &[&str]) {
    for part in parts {
        assert!(line.contains(part), "{part} in {line}");
    }
}

// covers: H9 H10 H11 H12 H36 H61
#[test]
fn vnc_uses_the_guest_port_with_a_graphics_card_and_a_tablet() {
    let line = command_line_with(|params| params.vnc_bind_address = "127.0.0.1".into());
    assert_contains_all(&line, &["-vnc 127.0.0.1:5102 ", "-vga std", "-usb -device usb-tablet"]);
    let line = command_line_with(|params| {
        params.vnc_bind_address = "::1".into();
        params.vnc_tls = true;
        params.vnc_x509_path = "/x5,09".into();
        params.vnc_x509_verify = true;
        params.vnc_password_file = "/p".into();
        params.vga = Some(GraphicsCard::Qxl);
        params.keymap = "de".into();
    });
    let object = "tls-creds-x509,id=vnctls0,endpoint=server,verify-peer=on,dir=/x5,,09";
    assert_contains_all(
        &line,
        &[object, "[::1]:5102,password=on,tls-creds=vnctls0", "-vga qxl", "-k de"],
    );
    let line = command_line_with(|params| params.vnc_bind_address = "/run/vnc".into());
    assert_contains_all(&line, &["-vnc unix:/run/vnc/web1.example.vnc"]);
}

// covers: H14 H32 H34 H43 H44
#[test]
fn disk_bus_and_cache_follow_the_parameters() {
    let line = command_line_with(|params| {
        params.disk_type = DiskType::ScsiHd;
        params.scsi_controller_type = ScsiController::Megasas;
        params.disk_cache = DiskCache::None;
        params.disk_aio = DiskAio::Native;
        params.disk_discard = DiskDiscard::Unmap;
    });
    assert_contains_all(
        &line,
        &[
            "-device megasas,id=scsi ",
            "scsi-hd,bus=scsi.0,scsi-id=1,drive=node-disk1",
            r#""cache":{"direct":true,"no-flush":false}"#,
            r#""aio":"native""#,
            r#""discard":"unmap""#,
            "write-cache=on",
        ],
    );
    let line = command_line_with(|params| params.disk_cache = DiskCache::Writethrough);
    assert_contains_all(&line, &["write-cache=off"]);
    assert!(!line.contains("direct"), "{line}");
}

// covers: D5 H43
#[test]
fn shared_disks_are_never_cached() {
    let mut spec = spec(1, KvmParams::default());
    spec.disks[0].location = DiskLocation::SharedFile { path: "/shared/0.raw".into() };
    assert_contains_all(&command_line(&spec), &[r#""direct":true"#]);
}

// covers: H27 H28 H29 H30 H33
#[test]
fn boot_device_gets_the_boot_index() {
    let line = command_line_with(|params| {
        params.boot_order = BootDevice::Cdrom;
        params.cdrom_image_path = "https://example/x.iso".into();
        params.cdrom2_image_path = "/iso/b".into();
    });
    let cd0 = "if=none,id=cd0,media=cdrom,readonly=on,format=raw,file=https://example/x.iso";
    assert_contains_all(
        &line,
        &[cd0, "ide-cd,bus=ide.1,unit=1,drive=cd0,bootindex=1", "drive=cd1"],
    );
    assert_eq!(line.matches("bootindex").count(), 1, "{line}");
    let line = command_line_with(|params| {
        params.boot_order = BootDevice::Floppy;
        params.floppy_image_path = "/f".into();
        params.cdrom_image_path = "/iso/a".into();
        params.cdrom_disk_type = Some(DiskType::ScsiCd);
    });
    let parts = ["-global isa-fdc.bootindexA=1", "-device floppy,drive=fd0", "lsi53c895a"];
    assert_contains_all(&line, &parts);
    assert!(!line.contains("-device isa-fdc"), "a second controller would hide the drive");
    assert_contains_all(&line, &["scsi-cd,bus=scsi.0"]);
    let line = command_line_with(|params| {
        params.boot_order = BootDevice::Floppy;
        params.floppy_image_path = "/f".into();
        params.machine_version = "q35".into();
    });
    assert_contains_all(&line, &["-device isa-fdc,id=fdc0", "-global isa-fdc.bootindexA=1"]);
}

// covers: H41 H42 H52 H53 H55 H56 H57 H58 H59 H60 H62
#[test]
fn other_parameters_map_to_qemu_options() {
    let line = command_line_with(|params| {
        params.cpu_type = "host,+vmx".into();
        params.cpu_sockets = 1;
        params.cpu_cores = 2;
        params.cpu_threads = 1;
        params.mem_path = "/huge".into();
        params.use_localtime = true;
        params.use_guest_agent = true;
        params.reboot_behavior = RebootBehavior::Exit;
        params.soundhw = "hda".into();
        params.usb_devices = "host:1d6b:0002".into();
        params.kvm_extra = "-a 'b c'".into();
        params.security_model = SecurityModel::None;
    });
    assert_contains_all(
        &line,
        &[
            "-cpu host,+vmx,enforce=on",
            "-smp cpus=2,sockets=1,cores=2,threads=1",
            "-mem-path /huge",
            "-rtc base=localtime",
            "reboot=shutdown,shutdown=poweroff",
            "name=org.qemu.guest_agent.0",
            "-device intel-hda -device hda-duplex,audiodev=audio0",
            "usb-host,vendorid=0x1d6b,productid=0x0002",
            "-a 'b c'",
        ],
    );
}

// covers: H31 H48 H49 H65 H146
#[test]
fn tap_queues_and_vnet_hdr_follow_the_parameters() {
    let mut spec = spec(0, KvmParams { virtio_net_queues: 4, ..KvmParams::default() });
    spec.nics = vec![nic("aa:00:00:12:34:56")];
    spec.nics[0].nicparams.mode = Some(NicMode::Bridged);
    let dir = RunDir::new(Path::new("/s"), spec.instance);
    let cables = [NetdevBackend::Tap { vhost: true }];
    let line = |spec: &GuestSpec| {
        let params = kvm_params(spec).expect("kvm");
        let display = &Display::None;
        let accelerator = Accelerator::Tcg;
        let disks = &[];
        let netdevs = &cables;
        let dir = &dir;
        command(&LaunchPlan { spec, params, disks, netdevs, pci: &[], display, dir, accelerator })
            .line()
    };
    assert_contains_all(
        &line(&spec),
        &["ifname=tap41c000000000,script=no,downscript=no,queues=4,vhost=on", ",mq=on,vectors=10,"],
    );
    let params = KvmParams { nic_type: NicType::E1000, vnet_hdr: false, ..KvmParams::default() };
    spec.hvparams = params.into();
    assert_contains_all(
        &line(&spec),
        &["vnet_hdr=off", "-device e1000,addr=0x1c,romfile=,netdev="],
    );
}

// covers: H146
#[test]
fn eight_interfaces_fit_beside_twelve_disks() {
    let mut spec = spec(12, KvmParams::default());
    let numbered =
        |number| Nic { uuid: NicUuid(Uuid::from_u128(number)), ..nic("aa:00:00:12:34:56") };
    spec.nics = (0..8).map(numbered).collect();
    assert!(check(&spec).is_ok());
    let line = command_line(&spec);
    for slot in ["addr=0x1f", "addr=0x1b", "addr=0x18", "addr=0x17"] {
        assert_eq!(line.matches(slot).count(), 1, "{slot}: {line}");
    }
    spec.disks.push(disk(12));
    assert!(check_error(&spec).starts_with("number of interfaces"));
}

/// Reads a file from the seed image, as cloud-init would.
fn read_seed_file(spec: &GuestSpec, name: &str) -> String {
    let bytes = crate::kvm::cmdline::cloud_init_seed::build_seed_image(
        spec,
        spec.cloud_init.as_ref().expect("given"),
    )
    .expect("fits");
    let volume = fatfs::FileSystem::new(std::io::Cursor::new(bytes), fatfs::FsOptions::new());
    let volume = volume.expect("a file system");
    std::io::read_to_string(volume.root_dir().open_file(name).expect("there")).expect("text")
}

fn spec_with_host_key() -> GuestSpec {
    let seed = (gantry_model::config::cloud_init::HOST_KEY_SEED.to_owned(), "secret".to_owned());
    let host_key_seed = [seed].into_iter().collect();
    GuestSpec { cloud_init: Some(Box::default()), host_key_seed, ..spec(1, KvmParams::default()) }
}

fn public_host_key(spec: &GuestSpec) -> String {
    super::host_key::HostKey::derive(spec).expect("it has a seed").public_line()
}

#[test]
fn cloud_init_gets_the_host_key_that_clients_expect() {
    let spec = spec_with_host_key();
    assert!(read_seed_file(&spec, "vendor-data").contains(&public_host_key(&spec)));
}

#[test]
fn a_copy_of_a_guest_gets_another_host_key() {
    let original = spec_with_host_key();
    let mut copy = original.clone();
    copy.machine.identity.cloud_init_id = Some(Uuid::max());
    assert_ne!(public_host_key(&copy), public_host_key(&original));
}

#[test]
fn only_the_first_gateway_is_used_and_only_the_first_nic_uses_dhcp() {
    let mut spec = GuestSpec { cloud_init: Some(Box::default()), ..spec(1, KvmParams::default()) };
    let network = gantry_model::ids::NetworkUuid(Uuid::nil());
    let variables = [("NETWORK_SUBNET", "192.0.2.0/24"), ("NETWORK_GATEWAY", "192.0.2.1")];
    spec.networks.insert(network, variables.map(|(key, value)| (key.into(), value.into())).into());
    let nic_with_ip =
        |ip: &str| Nic { network: Some(network), ip: ip.parse().ok(), ..nic("aa:00:00:00:00:01") };
    spec.nics = vec![
        nic("aa:00:00:00:00:01"),
        nic_with_ip("192.0.2.7"),
        nic_with_ip("192.0.2.8"),
        nic("aa:00:00:00:00:01"),
    ];
    let config: serde_json::Value =
        serde_json::from_str(&read_seed_file(&spec, "network-config")).expect("JSON");
    let subnets = [0, 1, 2, 3].map(|index| config["config"][index]["subnets"][0].to_string());
    assert_eq!(
        subnets,
        [
            r#"{"type":"dhcp"}"#,
            r#"{"address":"192.0.2.7/24","gateway":"192.0.2.1","type":"static"}"#,
            r#"{"address":"192.0.2.8/24","type":"static"}"#,
            r#"{"type":"manual"}"#,
        ]
    );
}

/// Returns cloud-init's configuration of a guest's only NIC, whose network has these variables.
fn seeded_interface(nic: Nic, variables: &[(&str, &str)]) -> serde_json::Value {
    let mut spec = GuestSpec { cloud_init: Some(Box::default()), ..spec(1, KvmParams::default()) };
    let network = (!variables.is_empty()).then_some(gantry_model::ids::NetworkUuid(Uuid::nil()));
    if let Some(network) = network {
        let pairs = variables.iter().map(|&(key, value)| (format!("NETWORK_{key}"), value.into()));
        spec.networks.insert(network, pairs.collect());
    }
    spec.nics = vec![Nic { network, ..nic }];
    let config: serde_json::Value =
        serde_json::from_str(&read_seed_file(&spec, "network-config")).expect("JSON");
    config["config"][0].clone()
}

fn dual_stack_nic() -> Nic {
    Nic {
        ip: "192.0.2.7".parse().ok(),
        ip6: "2001:db8::7".parse().ok(),
        ..nic("aa:00:00:00:00:01")
    }
}

#[test]
fn the_seed_has_both_families_the_options_and_a_route_to_an_outside_gateway() {
    let variables = [
        ("SUBNET", "192.0.2.0/24"),
        ("GATEWAY", "10.255.0.1"),
        ("SUBNET6", "2001:db8::/64"),
        ("GATEWAY6", "fe80::1"),
        ("NAME_SERVERS", "192.0.2.53 2001:db8::53"),
        ("SEARCH_DOMAINS", "example.com"),
    ];
    let interface = seeded_interface(Nic { mtu: Some(1400), ..dual_stack_nic() }, &variables);
    let expected = serde_json::json!([
        {
            "type": "static", "address": "192.0.2.7/24", "gateway": "10.255.0.1",
            "routes": [{ "network": "10.255.0.1/32", "gateway": "0.0.0.0" }],
            "dns_nameservers": ["192.0.2.53", "2001:db8::53"], "dns_search": ["example.com"],
        },
        { "type": "static6", "address": "2001:db8::7/64", "gateway": "fe80::1" },
    ]);
    assert_eq!(interface["subnets"], expected);
    assert_eq!(interface["mtu"], 1400);
}

#[test]
fn a_nic_in_a_private_network_asks_for_its_ipv4_settings() {
    let mut private = dual_stack_nic();
    private.nicparams.mode = Some(gantry_model::config::NicMode::Private);
    let variables =
        [("SUBNET", "192.0.2.0/24"), ("GATEWAY", "192.0.2.1"), ("SUBNET6", "2001:db8::/64")];
    let expected =
        serde_json::json!([{ "type": "dhcp" }, { "type": "static6", "address": "2001:db8::7/64" }]);
    assert_eq!(seeded_interface(private, &variables)["subnets"], expected);
}

#[test]
fn a_routed_nic_without_a_network_uses_its_node_as_the_gateway() {
    let mut routed = dual_stack_nic();
    routed.nicparams.mode = Some(gantry_model::config::NicMode::Routed);
    let expected = serde_json::json!([
        {
            "type": "static", "address": "192.0.2.7/32", "gateway": "169.254.255.254",
            "routes": [{ "network": "169.254.255.254/32", "gateway": "0.0.0.0" }],
        },
        { "type": "static6", "address": "2001:db8::7/128", "gateway": "fe80::1" },
    ]);
    assert_eq!(seeded_interface(routed, &[])["subnets"], expected);
}

#[test]
fn a_nic_without_an_address_in_an_ipv6_only_network_uses_slaac() {
    let interface = seeded_interface(nic("aa:00:00:00:00:01"), &[("SUBNET6", "2001:db8::/64")]);
    assert_eq!(interface["subnets"][0]["type"], "ipv6_slaac");
}

#[test]
fn the_longest_parameters_fit_into_the_seed() {
    use gantry_model::config::cloud_init::{CLOUD_INIT_BYTES_MAX, CloudInit};
    let longest = "\u{1}".repeat(CLOUD_INIT_BYTES_MAX);
    let cloud_init = CloudInit {
        ssh_keys: vec![longest.clone()],
        user_data: longest.clone(),
        ..CloudInit::default()
    };
    let spec = GuestSpec { cloud_init: Some(cloud_init.into()), ..spec(1, KvmParams::default()) };
    assert!(read_seed_file(&spec, "user-data") == longest);
}

#[test]
fn hyperv_enlightenments_are_left_out_under_emulation() {
    let params = KvmParams { hyperv: true, ..KvmParams::default() };
    let guest = spec(0, params.clone());
    assert_eq!(cpu::cpu_option(&guest, &params, Accelerator::Tcg), None);
    let accelerated = cpu::cpu_option(&guest, &params, Accelerator::Kvm).expect("a model");
    assert!(accelerated.starts_with("qemu64,hv-relaxed=on,"), "{accelerated}");
}

#[test]
fn firmware_disks_behind_the_data_take_no_ide_address() {
    let params = KvmParams {
        disk_type: DiskType::Ide,
        firmware: Firmware::Uefi,
        tpm: true,
        cdrom_image_path: "empty".into(),
        cdrom2_image_path: "empty".into(),
        ..KvmParams::default()
    };
    let mut guest = spec(3, params);
    for (disk, kind) in guest.disks[1..].iter_mut().zip(gantry_model::config::FirmwareDisk::ALL) {
        disk.firmware = Some(kind);
    }
    assert!(check(&guest).is_ok());
    guest.disks.push(disk(3));
    assert!(check_error(&guest).contains("at most 2"));
}

#[test]
fn a_firmware_disk_gives_its_ide_address_to_a_new_disk() {
    let params = KvmParams {
        disk_type: DiskType::Ide,
        firmware: Firmware::Uefi,
        cdrom_image_path: "empty".into(),
        cdrom2_image_path: "empty".into(),
        ..KvmParams::default()
    };
    let mut guest = spec(2, params);
    guest.disks[1].firmware = Some(gantry_model::config::FirmwareDisk::Variables);
    guest.machine = super::machine::placed_machine(&guest);
    guest.disks.insert(1, disk(2));
    let placed = super::devices::disks_with_positions(&guest);
    assert_eq!(placed.map(|(position, _)| position).collect::<Vec<_>>(), [0, 1, 2]);
}
