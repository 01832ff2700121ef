//! Parameters of the xen-pvm and xen-hvm hypervisors. See `docs/xen.md`.

use std::net::Ipv4Addr;

use super::choices::Choice;
use super::cpu_mask::CpuMask;
use super::hypervisor::HypervisorParams;
use super::kvm_rules::{check_migration_port, conflict};
use super::set::{ParamSpec, ParameterSet, parameter_set};
use super::value::ParamKind::{self, Flag, Number, Path, Text, Token};
use super::value::{ParamError, ParamRef, ParamType};
use crate::params::{
    BlockdevPrefix, MigrationMode, RebootBehavior, TscMode, VifType, XenDiskType, XenGuestType,
    XenNicType, XenSoundCard,
};

parameter_set! {
    /// Parameters of Xen guests without emulated hardware.
    XenPvmParams {
        /// The prefix of disk device names in the guest.
        blockdev_prefix: BlockdevPrefix = Text("sd"), BlockdevPrefix::KIND;
        /// Arguments of the boot loader.
        bootloader_args: String = Text(""), Text;
        /// A program on the node that loads the kernel from the guest's disk, such as pygrub.
        bootloader_path: String = Text(""), Path;
        /// CPU time limit in percent of one CPU; 0 means no limit.
        cpu_cap: u32 = Number(0), Number(0, 65_535);
        /// The host CPUs that the virtual CPUs run on.
        cpu_mask: String = Text("all"), ParamKind::CpuMask;
        /// The Xen CPU pool; empty means the default pool.
        cpu_pool: String = Text(""), Token;
        /// Share of CPU time when guests compete for it.
        cpu_weight: u32 = Number(256), Number(1, 65_535);
        /// Overrides of CPU features, such as `host,avx=0`.
        cpuid: String = Text(""), Token;
        /// `pvh` uses hardware virtualization and needs Linux 4.11 or later.
        guest_type: XenGuestType = Text("pv"), XenGuestType::KIND;
        /// The initial RAM disk for `kernel_path`.
        initrd_path: String = Text(""), Path;
        /// Command line of the kernel.
        kernel_args: String = Text("ro"), Text;
        /// Kernel on the node, or pvgrub.
        kernel_path: String = Text("/boot/vmlinuz-3-xenU"), Path;
        /// Whether a guest keeps running while it migrates.
        migration_mode: MigrationMode = Text("live"), MigrationMode::KIND;
        /// Cannot be changed: a migration uses the connections between the daemons.
        migration_port: u32 = Number(8_002), Number(1, 65_534);
        /// PCI devices to pass through to the guest, separated by semicolons.
        pci_pass: String = Text(""), Token;
        /// Whether a guest that reboots starts again.
        reboot_behavior: RebootBehavior = Text("reboot"), RebootBehavior::KIND;
        /// The kernel's `root=`.
        root_path: String = Text("/dev/xvda1"), Token;
        /// Must be empty: only xen-hvm has sound.
        soundhw: String = Text(""), Token;
        /// Whether the time stamp counter is emulated.
        tsc_mode: TscMode = Text("default"), TscMode::KIND;
        /// Boots through `bootloader_path` instead of `kernel_path`.
        use_bootloader: bool = Flag(false), Flag;
        /// Xen's hotplug script for NICs. If it is empty, Gantry connects them itself.
        vif_script: String = Text(""), Path;
    }
}

parameter_set! {
    /// Parameters of Xen guests with emulated hardware.
    XenHvmParams {
        /// The guest sees ACPI.
        acpi: bool = Flag(true), Flag;
        /// The prefix of disk device names in the guest.
        blockdev_prefix: BlockdevPrefix = Text("hd"), BlockdevPrefix::KIND;
        /// Letters for floppy (`a`), disk (`c`), CD (`d`) and network (`n`).
        boot_order: String = Text("cd"), Token;
        /// Image in the CD drive.
        cdrom_image_path: String = Text(""), Path;
        /// CPU time limit in percent of one CPU; 0 means no limit.
        cpu_cap: u32 = Number(0), Number(0, 65_535);
        /// The host CPUs that the virtual CPUs run on.
        cpu_mask: String = Text("all"), ParamKind::CpuMask;
        /// The Xen CPU pool; empty means the default pool.
        cpu_pool: String = Text(""), Token;
        /// Share of CPU time when guests compete for it.
        cpu_weight: u32 = Number(256), Number(1, 65_535);
        /// Overrides of CPU features, such as `host,avx=0`.
        cpuid: String = Text(""), Token;
        /// The QEMU binary that emulates the devices; empty means Xen's own.
        device_model: String = Text(""), Path;
        /// `ioemu` keeps the guest from switching to Xen's drivers.
        disk_type: XenDiskType = Text("paravirtual"), XenDiskType::KIND;
        /// The firmware loader; empty means Xen's hvmloader.
        kernel_path: String = Text(""), Path;
        /// Whether a guest keeps running while it migrates.
        migration_mode: MigrationMode = Text("non-live"), MigrationMode::KIND;
        /// Cannot be changed: a migration uses the connections between the daemons.
        migration_port: u32 = Number(8_002), Number(1, 65_534);
        /// The emulated network card; `paravirtual` means none.
        nic_type: XenNicType = Text("rtl8139"), XenNicType::KIND;
        /// The guest sees the Physical Address Extension.
        pae: bool = Flag(true), Flag;
        /// PCI devices to pass through to the guest, separated by semicolons.
        pci_pass: String = Text(""), Token;
        /// Whether a guest that reboots starts again.
        reboot_behavior: RebootBehavior = Text("reboot"), RebootBehavior::KIND;
        /// The emulated sound card.
        soundhw: Option<XenSoundCard> = Text(""), XenSoundCard::OPTIONAL;
        /// Whether the time stamp counter is emulated.
        tsc_mode: TscMode = Text("default"), TscMode::KIND;
        /// The guest's clock has local time instead of UTC.
        use_localtime: bool = Flag(false), Flag;
        /// Xen's hotplug script for NICs. If it is empty, Gantry connects them itself.
        vif_script: String = Text(""), Path;
        /// `vif` omits the emulated network card.
        vif_type: VifType = Text("ioemu"), VifType::KIND;
        /// The guest sees Hyper-V's interfaces, which speed up Windows.
        viridian: bool = Flag(false), Flag;
        /// IPv4 address of the display. If it is empty, only the web interface shows the display.
        vnc_bind_address: String = Text(""), ParamKind::Listen;
        /// A file on the node with the password of the display.
        vnc_password_file: String = Text(""), Path;
    }
}

impl HypervisorParams for XenPvmParams {
    fn check(&self, vcpus: Option<u32>) -> Result<(), ParamError> {
        self.check_values()?;
        check_cpus(&self.cpu_mask, self.cpu_cap, &self.cpuid, vcpus)?;
        check_pci(&self.pci_pass)?;
        check_migration_port(self.migration_port, Self::default().migration_port)?;
        if self.use_bootloader && self.bootloader_path.is_empty() {
            return Err(conflict("use_bootloader", "true", "needs bootloader_path"));
        }
        if !self.use_bootloader && self.kernel_path.is_empty() {
            return Err(conflict("kernel_path", "", "must be set unless use_bootloader is"));
        }
        if self.guest_type == XenGuestType::Pvh && !self.pci_pass.is_empty() {
            return Err(conflict("pci_pass", &self.pci_pass, "needs guest_type=pv or xen-hvm"));
        }
        match self.soundhw.as_str() {
            "" => Ok(()),
            card => Err(conflict("soundhw", card, "needs the hypervisor xen-hvm")),
        }
    }
}

impl HypervisorParams for XenHvmParams {
    fn check(&self, vcpus: Option<u32>) -> Result<(), ParamError> {
        self.check_values()?;
        check_cpus(&self.cpu_mask, self.cpu_cap, &self.cpuid, vcpus)?;
        check_pci(&self.pci_pass)?;
        check_migration_port(self.migration_port, Self::default().migration_port)?;
        let order = &self.boot_order;
        if !(1..=3).contains(&order.len()) || !order.chars().all(|letter| "acdn".contains(letter)) {
            return Err(conflict("boot_order", order, "must be one to three of a, c, d and n"));
        }
        if self.disk_type == XenDiskType::Ioemu && !self.emulates_nics() {
            let reason = "hides Xen's devices, so it needs an emulated nic_type and vif_type=ioemu";
            return Err(conflict("disk_type", "ioemu", reason));
        }
        let bind = &self.vnc_bind_address;
        match bind.parse::<Ipv4Addr>() {
            _ if bind.is_empty() => Ok(()),
            Ok(address) if address.is_loopback() || !self.vnc_password_file.is_empty() => Ok(()),
            Ok(_) => Err(conflict("vnc_bind_address", bind, "needs vnc_password_file")),
            Err(_) => Err(conflict("vnc_bind_address", bind, "must be an IPv4 address or none")),
        }
    }
}

impl XenHvmParams {
    /// Whether each NIC also appears as an emulated card.
    #[must_use]
    pub fn emulates_nics(&self) -> bool {
        self.nic_type != XenNicType::Paravirtual && self.vif_type == VifType::Ioemu
    }
}

fn check_cpus(mask: &str, cap: u32, cpuid: &str, vcpus: Option<u32>) -> Result<(), ParamError> {
    if !cpuid.is_empty() && cpuid.split(',').next() != Some("host") {
        return Err(conflict("cpuid", cpuid, "must begin with host, as in host,avx=0"));
    }
    let Some(vcpus) = vcpus else { return Ok(()) };
    if cap > vcpus.saturating_mul(100) {
        let reason = format!("is more than 100 for each of the {vcpus} virtual CPUs");
        return Err(conflict("cpu_cap", &cap.to_string(), reason));
    }
    match CpuMask::parse(mask).ok().and_then(|mask| mask.n_sets()) {
        Some(n_sets) if n_sets != vcpus as usize => {
            let reason = format!("has {n_sets} parts, but there are {vcpus} virtual CPUs");
            Err(conflict("cpu_mask", mask, reason))
        }
        _ => Ok(()),
    }
}

/// Checks the PCI addresses in `pci_pass`. Xen checks the options that follow each address.
fn check_pci(devices: &str) -> Result<(), ParamError> {
    let is_device = |device: &&str| {
        let address = device.split([',', '@']).next().unwrap_or_default();
        let parts: Vec<&str> = address.split([':', '.']).collect();
        let is_number = |part: &&str| *part == "*" || u16::from_str_radix(part, 16).is_ok();
        address.contains('.') && (3..=4).contains(&parts.len()) && parts.iter().all(is_number)
    };
    match devices.split_terminator(';').find(|device| !is_device(device)) {
        Some(device) => Err(conflict("pci_pass", device, "is not an address such as 0000:03:00.0")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use crate::params::{HvOverrides, HypervisorDefaults, HypervisorKind};

    // covers: H66 H69 H77 H82 H83 H87 H96 H107 H108 H111 H114
    #[test]
    fn errors_name_the_invalid_parameter() {
        use HypervisorKind::{Chroot, Lxc, XenHvm, XenPvm};
        for (kind, name, valid, invalid) in [
            (XenPvm, "use_bootloader", "false", "true"),
            (XenPvm, "kernel_path", "/boot/k", ""),
            (XenPvm, "cpu_mask", "0:1-2", "0:1:2"),
            (XenPvm, "cpu_cap", "200", "201"),
            (XenPvm, "cpuid", "host,avx=0", "hostile"),
            (XenPvm, "soundhw", "", "sb16"),
            (XenHvm, "boot_order", "dc", "disk"),
            (XenHvm, "pci_pass", "03:00.0;0000:04:00.1,permissive=1", "03:00.0;eth0"),
            (XenHvm, "vnc_bind_address", "", "0.0.0.0"),
            (Lxc, "cpu_mask", "0,3", "0-2"),
            (Lxc, "devices", "c 1:3 rw,b 8:* r", "/dev/null"),
            (Lxc, "extra_config", "lxc.init.cmd = /init", "lxc.rootfs.path = /"),
            (Chroot, "init_script", "/start", "start"),
        ] {
            let check = |value| {
                let mut overrides = HvOverrides::none(kind);
                overrides.set(name, value)?;
                overrides.apply_to(&HypervisorDefaults::default()).check(2)
            };
            assert_eq!(check(valid), Ok(()), "{kind} {name}");
            assert!(check(invalid).expect_err(invalid).to_string().contains(name), "{kind} {name}");
        }
    }
}
