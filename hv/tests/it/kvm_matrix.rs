//! Checks that real QEMU starts with every KVM parameter value that the node accepts.
//!
//! The same is checked for each pair of values that share a bus, a slot, a socket or the boot
//! order. That is 3,000 guests and takes minutes, so only a sample is started by default. To start
//! all of them:
//!
//! `GANTRY_ALL_PAIRS=1 cargo nextest run --workspace --run-ignored all kvm_matrix`
//!
//! The guests are started paused and execute no instruction.
//!
//! covers: H1 H2 H3 H6 H7 H9 H10 H11 H12 H13 H14 H27 H28 H29 H30 H31 H32 H33 H34 H35 H41 H43 H44
//! covers: H45 H52 H53 H54 H55 H56 H57 H58 H59 H60 H61 H62 H63

use std::collections::BTreeSet;
use std::net::{Ipv6Addr, TcpListener};
use std::path::PathBuf;

use gantry_hv::conformance::Fixture;
use gantry_hv::{Device, HvError};
use gantry_model::config::{DiskLocation, FirmwareDisk, GuestSpec, Nic, Volume};
use gantry_model::ids::{DiskUuid, NicUuid};
use gantry_model::params::{
    BootDevice, DiskAio, DiskCache, DiskType, Firmware, KvmOverrides, KvmParams, ParamKind,
    ParamSpec, ParameterSet, ScsiController, SecurityModel,
};
use gantry_model::units::MiB;
use uuid::Uuid;

use crate::kvm_fixture::KvmFixture;
use crate::kvm_guest::{boot, with_params};
use crate::kvm_media;

/// The ports for VNC displays. Display 0 would be port 5900.
const VNC_PORTS: std::ops::Range<u16> = 11_100..11_900;

/// Parameters that share buses, slots, sockets or the boot order.
const INTERACTING_PARAMS: [&str; 20] = [
    "boot_order",
    "cdrom2_image_path",
    "cdrom_disk_type",
    "cdrom_image_path",
    "disk_aio",
    "disk_cache",
    "disk_type",
    "floppy_image_path",
    "kernel_path",
    "machine_version",
    "nic_type",
    "scsi_controller_type",
    "serial_console",
    "soundhw",
    "usb_devices",
    "usb_mouse",
    "use_guest_agent",
    "vga",
    "vnc_bind_address",
    "vnc_tls",
];

/// Set this environment variable to test all pairs.
const ALL_PAIRS_ENV: &str = "GANTRY_ALL_PAIRS";

/// By default every Nth pair is tested: about a hundred guests in ten seconds. N is prime, so that
/// no parameter value is always skipped.
const SAMPLE_STEP: usize = 31;

/// Values that the node rejects, because the disks are files and KVM is not used.
const REJECTED_VALUES: [&str; 3] =
    ["disk_type=scsi-block", "disk_type=scsi-generic", "kvm_flag=enabled"];

/// Paths of the files that parameters refer to.
struct Media {
    cd: String,
    floppy: String,
    kernel: String,
    initrd: String,
    password: String,
    certificates: String,
    directory: String,
}

struct Matrix {
    fixture: KvmFixture,
    media: Media,
    n_started: usize,
    rejected: BTreeSet<String>,
}

impl Matrix {
    fn new() -> Self {
        let fixture = KvmFixture::new();
        let dir = fixture.base();
        let text = |path: PathBuf| path.to_string_lossy().into_owned();
        let media = Media {
            cd: text(kvm_media::write_cd(dir)),
            floppy: text(kvm_media::write_floppy(dir)),
            kernel: text(kvm_media::write_kernel(dir)),
            initrd: text(kvm_media::write_text_file(dir, "initrd", "a RAM disk")),
            password: text(kvm_media::write_text_file(dir, "password", "secret7\n")),
            certificates: text(kvm_media::write_certificates(dir)),
            directory: text(dir.to_owned()),
        };
        Self { fixture, media, n_started: 0, rejected: BTreeSet::new() }
    }

    /// The values to try for a parameter: all of them if it is an enumeration, otherwise a sample.
    fn values(&self, spec: &ParamSpec) -> Vec<String> {
        let media = &self.media;
        let samples: &[&str] = match (spec.kind, spec.name) {
            (ParamKind::Flag, _) => &["true", "false"],
            (ParamKind::Word(words), _) => words,
            (ParamKind::NumberOf(numbers), _) => {
                return numbers.iter().map(ToString::to_string).collect();
            }
            (ParamKind::Number(..), "cpu_sockets" | "cpu_cores" | "cpu_threads") => {
                &["0", "1", "2"]
            }
            // The guests here have two disks.
            (ParamKind::Number(..), "kvm_pci_reservations") => &["12", "26"],
            (ParamKind::Number(..), "migration_port") => &["8102"],
            (ParamKind::Number(min, max), _) => {
                return vec![min.to_string(), max.to_string()];
            }
            (_, "cdrom_image_path" | "cdrom2_image_path") => &["", "empty", &media.cd],
            (_, "cpu_mask") => &["all", "0"],
            (_, "cpu_type") => &["", "max", "qemu64,+aes", "x86-64-v2", "Haswell,enforce=off"],
            (_, "floppy_image_path") => &["", &media.floppy],
            (_, "initrd_path") => &["", &media.initrd],
            (_, "kernel_args") => &["", "ro quiet"],
            (_, "kernel_path") => &["", &media.kernel],
            (_, "keymap") => &["", "de"],
            (_, "kvm_extra") => &["", "-smbios 'type=1,serial=a b'"],
            (_, "kvm_path") => &["/usr/bin/qemu-system-x86_64"],
            (_, "machine_version") => &["", "pc", "q35"],
            (_, "mem_path") => &["", &media.directory],
            (_, "migration_caps") => &["", "auto-converge:xbzrle"],
            (_, "numa_nodes") => &["", "0", "0:0:0"],
            (_, "root_path") => &["/dev/vda1"],
            (_, "spice_bind") => &["", "127.0.0.1", "lo", &media.directory],
            (_, "spice_tls_ciphers") => &["HIGH"],
            (_, "security_domain") => &["", "nobody"],
            (_, "soundhw") => {
                &["", "ac97", "adlib", "cs4231a", "es1370", "hda", "sb16", "ac97,hda"]
            }
            (_, "vnc_password_file" | "spice_password_file") => &["", &media.password],
            (_, "usb_devices") => {
                &["", "mouse", "tablet,keyboard,usb-ccid", "usb-hub,usb-wacom-tablet"]
            }
            (_, "vnc_bind_address") if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_err() => {
                &["", "127.0.0.1", "lo", &media.directory]
            }
            (_, "vnc_bind_address") => &["", "127.0.0.1", "::1", "lo", &media.directory],
            (_, "vnc_x509_path" | "spice_x509_path") => &["", &media.certificates],
            (kind, name) => panic!("say which values of {name} ({kind:?}) are to be tried"),
        };
        samples.iter().map(|value| (*value).to_owned()).collect()
    }

    /// Builds parameters from `values` and adds the other settings that they require.
    fn params(&self, values: &[(&str, &str)]) -> KvmParams {
        let mut overrides = KvmOverrides::default();
        for (name, value) in values {
            overrides.set(name, value).unwrap_or_else(|error| panic!("{name}={value}: {error}"));
        }
        let mut params = overrides.apply_to(&KvmParams::default());
        let fill = |field: &mut String, value: &str| {
            if field.is_empty() {
                value.clone_into(field);
            }
        };
        match params.boot_order {
            BootDevice::Cdrom => fill(&mut params.cdrom_image_path, &self.media.cd),
            BootDevice::Floppy => fill(&mut params.floppy_image_path, &self.media.floppy),
            _ => {}
        }
        if params.cdrom_boot_once {
            fill(&mut params.cdrom_image_path, &self.media.cd);
        }
        if params.enroll_certificates {
            params.firmware = Firmware::UefiSecure;
        }
        if !params.initrd_path.is_empty() {
            fill(&mut params.kernel_path, &self.media.kernel);
        }
        if params.disk_aio == DiskAio::Native {
            params.disk_cache = DiskCache::None;
        }
        if params.vnc_x509_verify {
            fill(&mut params.vnc_x509_path, &self.media.certificates);
        }
        params.vnc_tls |= !params.vnc_x509_path.is_empty();
        if params.vnc_tls || !params.vnc_password_file.is_empty() || !params.keymap.is_empty() {
            fill(&mut params.vnc_bind_address, "127.0.0.1");
        }
        if values.iter().any(|(name, _)| name.starts_with("spice_") && *name != "spice_bind") {
            fill(
                &mut params.spice_bind,
                if params.spice_ip_version == 6 { "::1" } else { "127.0.0.1" },
            );
            params.spice_use_tls |= values.iter().any(|(name, _)| *name == "spice_tls_ciphers");
            fill(&mut params.spice_x509_path, &self.media.certificates);
        }
        if params.security_model == SecurityModel::User {
            fill(&mut params.security_domain, "nobody");
        } else if !params.security_domain.is_empty() {
            params.security_model = SecurityModel::User;
        }
        params
    }

    /// Builds a guest with `n_disks` disks and `n_nics` NICs.
    fn guest(&mut self, params: KvmParams, n_disks: u32, n_nics: u32) -> (GuestSpec, Vec<Device>) {
        let (mut spec, mut sources) = self.fixture.guest();
        let first = spec.disks[0].clone();
        for index in 1..n_disks {
            let path = self.fixture.base().join(format!("{}-{index}", spec.instance));
            std::fs::File::create(&path).and_then(|file| file.set_len(1 << 20)).expect("a disk");
            spec.disks.push(Volume {
                uuid: DiskUuid(Uuid::from_u128((u128::from(index) << 96) + 0xd15c)),
                index,
                firmware: FirmwareDisk::ALL
                    .into_iter()
                    .find(|kind| params.uses(*kind) && index == 1),
                location: DiskLocation::File { path: path.to_string_lossy().into_owned() },
                ..first.clone()
            });
            sources.push(Device::Path(path));
        }
        spec.nics = (0..n_nics)
            .map(|index| {
                Nic::new(
                    NicUuid(Uuid::from_u128((u128::from(index) << 96) + 0x41c)),
                    format!("aa:00:00:00:00:{index:02x}").parse().expect("valid"),
                )
            })
            .collect();
        let port = u16::try_from(self.n_started % VNC_PORTS.len()).expect("a port");
        spec.network_port = Some(VNC_PORTS.start + port);
        spec.vcpus = 2;
        spec.memory = MiB(32);
        spec.uid_pool = vec![(1, 99)];
        spec.hvparams = params.into();
        (spec, sources)
    }

    /// Starts a guest unless the node rejects it. Panics if an accepted guest does not start.
    async fn try_guest(&mut self, case: &str, guest: (GuestSpec, Vec<Device>)) {
        let hv = self.fixture.hypervisor();
        let (spec, disks) = guest;
        match hv.validate(&spec).await {
            Ok(_) => {}
            Err(HvError::Invalid { .. }) => {
                self.rejected.insert(case.to_owned());
                return;
            }
            Err(error) => panic!("{case}: {error}"),
        }
        if let Err(error) = hv.start_paused(&spec, &disks).await {
            panic!("{case} is accepted and does not start: {error:#?}");
        }
        hv.kill(spec.instance).await.expect("killed");
        self.n_started += 1;
    }

    /// Tries a guest with these values, two disks and four NICs.
    async fn try_values(&mut self, values: &[(&str, &str)]) {
        let words: Vec<String> =
            values.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let guest = self.guest(self.params(values), 2, 4);
        self.try_guest(&words.join(" "), guest).await;
    }

    #[expect(clippy::print_stderr, reason = "prints a summary of a long test")]
    fn print_summary(&self) {
        eprintln!("{} guests started, {} refused", self.n_started, self.rejected.len());
    }
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_starts_with_every_value_that_is_accepted() {
    let mut matrix = Matrix::new();
    for spec in KvmParams::SPECS {
        for value in matrix.values(spec) {
            matrix.try_values(&[(spec.name, &value)]).await;
        }
    }
    matrix.print_summary();
    // Only root can isolate a guest or give it a TPM, and not every QEMU has SPICE and QXL.
    let depends_on_host = |case: &str| {
        case.starts_with("security_") || matches!(case, "tpm=true" | "use_chroot=true" | "vga=qxl")
    };
    let lacks_spice = matrix.rejected.contains("vga=qxl");
    matrix
        .rejected
        .retain(|case| !(depends_on_host(case) || lacks_spice && case.starts_with("spice_")));
    assert_eq!(matrix.rejected, REJECTED_VALUES.map(str::to_owned).into());
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_starts_with_the_maximum_number_of_devices() {
    let mut matrix = Matrix::new();
    let everything = [
        ("vnc_bind_address", "127.0.0.1"),
        ("soundhw", "ac97,es1370,hda"),
        ("use_guest_agent", "true"),
        ("usb_devices", "mouse,keyboard"),
        ("cdrom_disk_type", "scsi-cd"),
    ];
    let controllers = ["lsi", "dc390", "megasas", "mptsas1068", "pvscsi", "virtio-scsi-pci"];
    for machine in ["pc", "q35"] {
        let values_for = |disk_type, controller| {
            let specific = [
                ("machine_version", machine),
                ("disk_type", disk_type),
                ("scsi_controller_type", controller),
            ];
            [&everything[..], &specific].concat()
        };
        let cd = matrix.media.cd.clone();
        let cd2 = matrix.media.cd.clone();
        let cds = [("cdrom_image_path", &*cd), ("cdrom2_image_path", &*cd2)];
        let mut cases = vec![
            (values_for("paravirtual", "lsi"), 16, 4),
            (values_for("paravirtual", "lsi"), 12, 8),
        ];
        cases.push((values_for("ide", "lsi"), 4, 8));
        for controller in controllers {
            let n_disks = if matches!(controller, "lsi" | "dc390" | "mptsas1068") { 5 } else { 16 };
            cases.push(([values_for("scsi-hd", controller), cds.to_vec()].concat(), n_disks, 4));
        }
        for (values, n_disks, n_nics) in cases {
            let guest = matrix.guest(matrix.params(&values), n_disks, n_nics);
            matrix.try_guest(&format!("{values:?}, {n_disks} disks"), guest).await;
        }
    }
    matrix.print_summary();
    assert_eq!(matrix.rejected, BTreeSet::new());
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_starts_with_pairs_of_values_that_share_something() {
    let mut matrix = Matrix::new();
    let specs: Vec<&ParamSpec> =
        KvmParams::SPECS.iter().filter(|spec| INTERACTING_PARAMS.contains(&spec.name)).collect();
    assert_eq!(specs.len(), INTERACTING_PARAMS.len());
    let step = if std::env::var_os(ALL_PAIRS_ENV).is_some() { 1 } else { SAMPLE_STEP };
    let mut n_pairs = 0;
    for (index, first) in specs.iter().enumerate() {
        for second in &specs[index + 1..] {
            for first_value in matrix.values(first) {
                for second_value in matrix.values(second) {
                    n_pairs += 1;
                    if n_pairs % step == 0 {
                        matrix
                            .try_values(&[(first.name, &first_value), (second.name, &second_value)])
                            .await;
                    }
                }
            }
        }
    }
    matrix.print_summary();
    let is_expected = |case: &String| {
        REJECTED_VALUES.iter().any(|refused| case.split(' ').any(|word| word == *refused))
            // The firmware cannot boot from this NIC.
            || (case.contains("boot_order=network") && case.contains("nic_type=ne2k_isa"))
    };
    matrix.rejected.retain(|case| !is_expected(case));
    assert_eq!(matrix.rejected, BTreeSet::new());
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn the_firmware_boots_from_what_the_boot_order_names() {
    let mut fixture = KvmFixture::new();
    let text = |path: PathBuf| path.to_string_lossy().into_owned();
    let cd = text(kvm_media::write_cd(fixture.base()));
    let floppy = text(kvm_media::write_floppy(fixture.base()));
    for machine in ["pc", "q35"] {
        for (order, drive) in [
            (BootDevice::Floppy, None),
            (BootDevice::Cdrom, Some(DiskType::Ide)),
            (BootDevice::Cdrom, Some(DiskType::ScsiCd)),
        ] {
            let (spec, disks) = fixture.guest();
            let Device::Path(disk) = &disks[0] else { panic!("a file") };
            std::fs::write(disk, vec![0; 1 << 20]).expect("nothing to boot from there");
            let spec = with_params(spec, |params| {
                params.machine_version = machine.into();
                params.boot_order = order;
                params.cdrom_disk_type = drive;
                params.scsi_controller_type = ScsiController::VirtioScsiPci;
                params.floppy_image_path.clone_from(&floppy);
                params.cdrom2_image_path.clone_from(&cd);
                params.cdrom_image_path.clone_from(&cd);
            });
            boot(&fixture, &spec, &disks).await;
            fixture.hypervisor().kill(spec.instance).await.expect("killed");
        }
    }
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_display_without_a_password_in_its_file_is_refused() {
    let mut fixture = KvmFixture::new();
    for text in ["", "\nsecret7\n", "  \n"] {
        let file = kvm_media::write_text_file(fixture.base(), "password", text);
        let (spec, disks) = fixture.guest();
        let spec = with_params(spec, |params| {
            params.vnc_bind_address = "/tmp".into();
            params.vnc_password_file = file.to_string_lossy().into_owned();
        });
        let hv = fixture.hypervisor();
        let started = hv.start(&spec, &disks).await.err();
        for error in [hv.validate(&spec).await.err(), started] {
            let error = error.expect("refused").to_string();
            assert!(error.starts_with("vnc_password_file"), "{error}");
        }
    }
}
