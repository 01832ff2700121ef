//! The table of kvm parameters.
//!
//! `gantry-hv` translates them for QEMU, and [`super::kvm_rules`] checks their combinations.

use super::choices::Choice;
use super::set::{ParamSpec, ParameterSet, parameter_set};
use super::value::ParamKind::{
    CpuMask, Flag, Listen, Medium, Number, NumberOf, Path, RequiredPath, Text, Token,
};
use super::value::{ANY_NUMBER, ParamRef, ParamType};
use crate::params::{
    BootDevice, DiskAio, DiskCache, DiskDiscard, DiskErrorPolicy, DiskType, Firmware, GraphicsCard,
    KvmFlag, MigrationMode, NicType, RebootBehavior, ScsiController, SecurityModel,
    SpiceImageCompression, SpiceStreamingVideo, SpiceWanCompression, UsbMouse,
};

/// The valid speeds of the serial console.
const SERIAL_SPEEDS: &[u32] = &[
    75, 110, 300, 600, 1_200, 1_800, 2_400, 4_800, 9_600, 14_400, 19_200, 28_800, 38_400, 57_600,
    115_200, 230_400, 345_600, 460_800,
];

/// The limit of `max_memory`, in MiB. QEMU's processors address 1 TiB, and devices need part of it.
const MEMORY_SPACE_MAX: u32 = 896 * 1_024;

/// Maximum number of virtual CPUs of a PC under QEMU 7.2.
pub const KVM_VCPUS_MAX: u32 = 255;

/// QEMU's name for post-copy, in `migration_caps`.
pub(super) const POST_COPY: &str = "postcopy-ram";

/// Parameters that no instance may override, under any hypervisor. Two nodes must agree on them
/// before either knows the instance.
pub const CLUSTER_ONLY_PARAMS: [&str; 3] =
    ["migration_bandwidth", "migration_mode", "migration_port"];

parameter_set! {
    /// Parameters of the kvm hypervisor.
    KvmParams {
        /// The guest sees ACPI; without it a shutdown cannot be requested.
        acpi: bool = Flag(true), Flag;
        /// What to boot: `disk`, `cdrom`, `floppy` or `network`.
        boot_order: BootDevice = Text("disk"), BootDevice::KIND;
        /// How disks appear in the guest: `paravirtual` is virtio.
        disk_type: DiskType = Text("paravirtual"), DiskType::KIND;
        /// The initial RAM disk for `kernel_path`.
        initrd_path: String = Text(""), Path;
        /// Command line of the kernel at `kernel_path`.
        kernel_args: String = Text("ro"), Text;
        /// Kernel on the node to boot; empty boots from `boot_order`.
        kernel_path: String = Text(""), Path;
        /// The QEMU program.
        kvm_path: String = Text("/usr/bin/qemu-system-x86_64"), RequiredPath;
        /// `-machine` of QEMU; empty is QEMU's default.
        machine_version: String = Text(""), Token;
        /// A serial console on a socket.
        serial_console: bool = Flag(true), Flag;

        /// Image in the second CD drive.
        cdrom2_image_path: String = Text(""), Medium;
        /// A start boots from the first CD, and the guest's own reboot from `boot_order`.
        cdrom_boot_once: bool = Flag(false), Flag;
        /// How CD drives appear in the guest; empty uses `disk_type`.
        cdrom_disk_type: Option<DiskType> = Text(""), DiskType::OPTIONAL;
        /// Image in the first CD drive: a path, a URL, `image:NAME`, or `empty`.
        cdrom_image_path: String = Text(""), Medium;
        /// Cores per socket; 0 lets QEMU choose.
        cpu_cores: u32 = Number(0), Number(0, 1_024);
        /// Processors of the node that the virtual ones run on.
        cpu_mask: String = Text("all"), CpuMask;
        /// Number of sockets; 0 lets QEMU choose.
        cpu_sockets: u32 = Number(0), Number(0, 1_024);
        /// Threads per core; 0 lets QEMU choose.
        cpu_threads: u32 = Number(0), Number(0, 1_024);
        /// The CPU model, such as `host`. Empty selects one that all nodes of the group support.
        cpu_type: String = Text(""), Token;
        /// QEMU's asynchronous I/O backend.
        disk_aio: DiskAio = Text("threads"), DiskAio::KIND;
        /// Whether the node caches what guests read and write.
        disk_cache: DiskCache = Text("default"), DiskCache::KIND;
        /// Whether the guest's discard requests reach the storage.
        disk_discard: DiskDiscard = Text("ignore"), DiskDiscard::KIND;
        /// Which disk errors pause the guest instead of being reported to it: `enospc` (storage is
        /// full), `stop` (all) or `report` (none).
        disk_error: DiskErrorPolicy = Text("enospc"), DiskErrorPolicy::KIND;
        /// A thread of its own serves the virtio disks. QEMU before version 10 goes without.
        disk_iothread: bool = Flag(false), Flag;
        /// A start adds Microsoft's certificates of 2023 to existing UEFI variables.
        enroll_certificates: bool = Flag(false), Flag;
        /// What boots the guest. UEFI keeps its variables on a disk named `efivars`.
        firmware: Firmware = Text("bios"), Firmware::KIND;
        /// Image in the floppy drive.
        floppy_image_path: String = Text(""), Path;
        /// Hyper-V enlightenments for Windows. An emulated guest goes without.
        hyperv: bool = Flag(false), Flag;
        /// The keyboard layout of the display.
        keymap: String = Text(""), Token;
        /// Additional QEMU options, as typed in a shell.
        kvm_extra: String = Text(""), Text;
        /// `enabled` requires KVM and `disabled` emulates; empty uses KVM if it is available.
        kvm_flag: Option<KvmFlag> = Text(""), KvmFlag::OPTIONAL;
        /// PCI slots reserved below those of disks and NICs. Other devices may need up to twelve.
        kvm_pci_reservations: u32 = Number(12), Number(12, 27);
        /// The limit for memory hotplug, in MiB; 0 disables it.
        max_memory: u32 = Number(0), Number(0, MEMORY_SPACE_MAX);
        /// The limit for CPU hotplug; 0 disables it.
        max_vcpus: u32 = Number(0), Number(0, 255);
        /// Directory of huge pages that the memory comes from.
        mem_path: String = Text(""), Path;
        /// MiB per second of a migration; 0 for no limit.
        migration_bandwidth: u32 = Number(0), ANY_NUMBER;
        /// For guests that write quickly: `auto-converge`, `postcopy-ram` and `xbzrle`, separated
        /// by colons.
        migration_caps: String = Text("auto-converge"), Token;
        /// Milliseconds for which a migration may stop the guest. The upper limit is QEMU's.
        migration_downtime: u32 = Number(30), Number(0, 2_000_000);
        /// Whether the guest keeps running during a migration.
        migration_mode: MigrationMode = Text("live"), MigrationMode::KIND;
        /// Cannot be changed: a migration uses the connections between the daemons.
        migration_port: u32 = Number(8_102), Number(1, 65_534);
        /// How network cards appear in the guest: `paravirtual` is virtio.
        nic_type: NicType = Text("paravirtual"), NicType::KIND;
        /// NUMA nodes of the machine, separated by colons. The guest gets one node on each.
        numa_nodes: String = Text(""), Token;
        /// The display only accepts passwords from `gnt-instance console --graphical`.
        one_time_password: bool = Flag(false), Flag;
        /// With `exit`, a guest that reboots itself is stopped.
        reboot_behavior: RebootBehavior = Text("reboot"), RebootBehavior::KIND;
        /// The root file system of the kernel at `kernel_path`.
        root_path: String = Text("/dev/vda1"), Token;
        /// The controller of SCSI disks.
        scsi_controller_type: ScsiController = Text("lsi"), ScsiController::KIND;
        /// The user that QEMU runs as under the security model `user`.
        security_domain: String = Text(""), Token;
        /// Which user QEMU runs as. `auto` gives each guest its own user ID and an empty chroot.
        security_model: SecurityModel = Text("auto"), SecurityModel::KIND;
        /// Bits per second of the serial console.
        serial_speed: u32 = Number(38_400), NumberOf(SERIAL_SPEEDS);
        /// Sound devices.
        soundhw: String = Text(""), Token;
        /// Where SPICE listens.
        spice_bind: String = Text(""), Listen;
        /// SPICE's lossless image compression.
        spice_image_compression: Option<SpiceImageCompression> = Text(""),
            SpiceImageCompression::OPTIONAL;
        /// 4, 6, or 0 for any.
        spice_ip_version: u32 = Number(0), NumberOf(&[0, 4, 6]);
        /// JPEG compression on slow links.
        spice_jpeg_wan_compression: Option<SpiceWanCompression> = Text(""),
            SpiceWanCompression::OPTIONAL;
        /// File with the SPICE password.
        spice_password_file: String = Text(""), Path;
        /// SPICE's audio compression.
        spice_playback_compression: bool = Flag(true), Flag;
        /// SPICE's detection of video streams.
        spice_streaming_video: Option<SpiceStreamingVideo> = Text(""),
            SpiceStreamingVideo::OPTIONAL;
        /// SPICE's TLS ciphers, in OpenSSL's syntax.
        spice_tls_ciphers: String = Text("HIGH:-DES:-3DES:-EXPORT:-DH"), Token;
        /// SPICE over TLS, with the certificates in `spice_x509_path`.
        spice_use_tls: bool = Flag(false), Flag;
        /// Enables the channel for SPICE's agent in the guest.
        spice_use_vdagent: bool = Flag(true), Flag;
        /// Directory with SPICE's certificates.
        spice_x509_path: String = Text(""), Path;
        /// zlib compression on slow links.
        spice_zlib_glz_wan_compression: Option<SpiceWanCompression> = Text(""),
            SpiceWanCompression::OPTIONAL;
        /// The guest has a TPM 2.0, which keeps its state on a disk named `tpmstate`.
        tpm: bool = Flag(false), Flag;
        /// USB devices, separated by commas.
        usb_devices: String = Text(""), Text;
        /// The pointer: `mouse` or `tablet`.
        usb_mouse: Option<UsbMouse> = Text(""), UsbMouse::OPTIONAL;
        /// Confines QEMU to an empty directory.
        use_chroot: bool = Flag(false), Flag;
        /// A channel for the agent in the guest, on a socket.
        use_guest_agent: bool = Flag(false), Flag;
        /// The guest's clock has the node's local time.
        use_localtime: bool = Flag(false), Flag;
        /// Whether a guest may be shut down from inside.
        user_shutdown: bool = Flag(false), Flag;
        /// The graphics card; empty is `std`.
        vga: Option<GraphicsCard> = Text(""), GraphicsCard::OPTIONAL;
        /// Virtio network cards are served by the kernel.
        vhost_net: bool = Flag(true), Flag;
        /// Queues of a virtio network card.
        virtio_net_queues: u32 = Number(1), Number(1, 8);
        /// Where VNC listens.
        vnc_bind_address: String = Text(""), Listen;
        /// File with the password of VNC, on the node.
        vnc_password_file: String = Text(""), Path;
        /// VNC over TLS.
        vnc_tls: bool = Flag(false), Flag;
        /// Directory with VNC's certificates.
        vnc_x509_path: String = Text(""), Path;
        /// VNC asks its clients for a certificate.
        vnc_x509_verify: bool = Flag(false), Flag;
        /// Virtio headers on taps: large segments pass unsplit.
        vnet_hdr: bool = Flag(true), Flag;
        /// A watchdog that resets the guest if it hangs, once the guest has started the watchdog.
        watchdog: bool = Flag(false), Flag;
    }
}

impl KvmParams {
    /// Whether the guest has VNC or SPICE.
    #[must_use]
    pub fn has_display(&self) -> bool {
        !self.vnc_bind_address.is_empty() || !self.spice_bind.is_empty()
    }

    /// Whether the guest boots with UEFI, with or without secure boot.
    #[must_use]
    pub fn has_uefi(&self) -> bool {
        self.firmware != Firmware::Bios
    }

    /// Whether a migration may resume the guest on the target before all memory is copied.
    #[must_use]
    pub fn has_post_copy(&self) -> bool {
        self.migration_caps().any(|cap| cap == POST_COPY)
    }

    /// Removes post-copy from `migration_caps`.
    pub fn forbid_post_copy(&mut self) {
        let others: Vec<&str> = self.migration_caps().filter(|cap| *cap != POST_COPY).collect();
        self.migration_caps = others.join(":");
    }

    /// The numbers in `numa_nodes`; `None` if one is not a number.
    #[must_use]
    pub fn host_numa_nodes(&self) -> Option<Vec<u16>> {
        self.numa_nodes.split_terminator(':').map(|node| node.parse().ok()).collect()
    }

    /// The words in `migration_caps`.
    pub fn migration_caps(&self) -> impl Iterator<Item = &str> {
        self.migration_caps.split_terminator(':')
    }
}
