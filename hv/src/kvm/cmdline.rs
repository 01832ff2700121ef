//! Builds QEMU's command line for a guest. This is pure code, so tests can compare it as text.

use std::path::{Path, PathBuf};

use cpu::smp_option;
use devices::with_devices;
use display::{Display, with_display, with_spice_agent};
use firmware::with_firmware;
use gantry_host::Command;
use gantry_model::config::GuestSpec;
use gantry_model::config::machine::Controller;
use gantry_model::params::{
    Firmware, HvParams, HypervisorKind, HypervisorParams, KVM_VCPUS_MAX, KvmParams, RebootBehavior,
    SecurityModel,
};
use machine::{controller_address, with_board};
use memory::with_memory;
use netdev::{NetdevBackend, with_nics};
use serde::{Deserialize, Serialize};

pub(super) use crate::error::invalid;
use crate::error::{HvError, invalid_parameter};
use crate::kvm::run_dir::RunDir;

/// QEMU's accelerator (`-accel`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Accelerator {
    /// Hardware virtualization.
    Kvm,
    /// Software emulation.
    Tcg,
}

impl Accelerator {
    /// Returns QEMU's name for the accelerator.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Kvm => "kvm",
            Self::Tcg => "tcg",
        }
    }
}

/// The location from which QEMU opens a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskPath {
    /// A regular file.
    File(PathBuf),
    /// A block device.
    BlockDevice(PathBuf),
    /// An RBD image that QEMU accesses in user space.
    Rbd(gantry_host::RbdImage),
}

/// Everything that the command line depends on.
#[derive(Clone, Copy, Debug)]
pub struct LaunchPlan<'a> {
    /// The specification of the guest to start.
    pub spec: &'a GuestSpec,
    /// The KVM parameters from `spec`.
    pub params: &'a KvmParams,
    /// The location of each disk, in the order of `spec.disks`.
    pub disks: &'a [DiskPath],
    /// The netdev backend of each NIC, in the order of `spec.nics`.
    pub netdevs: &'a [NetdevBackend],
    /// The node's devices that the guest has claimed.
    pub pci: &'a [crate::pci::PciAssignment],
    /// Where the VNC or SPICE server listens.
    pub display: &'a Display,
    /// The guest's run directory.
    pub dir: &'a RunDir,
    /// The accelerator to run the guest with.
    pub accelerator: Accelerator,
}

/// Returns the KVM parameters, or `HvError::Invalid` if the guest uses another hypervisor.
pub(super) fn kvm_params(spec: &GuestSpec) -> Result<&KvmParams, HvError> {
    match &spec.hvparams {
        HvParams::Kvm(params) => Ok(params),
        _ => {
            let accepted = HypervisorKind::Kvm.to_string();
            Err(invalid("hypervisor", spec.hvparams.kind(), &accepted))
        }
    }
}

/// Whether the machine type is a PC with PCI, which our devices need. Empty selects the default.
fn is_pc(machine_version: &str) -> bool {
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    matches!(machine_version, "" | "pc" | "q35")
        || (machine_version.starts_with("pc-") && machine_version.chars().all(is_name_char))
}

/// Whether the chipset is q35 (ICH9), which has a different disk controller and slot layout.
pub(super) fn is_q35(params: &KvmParams) -> bool {
    machine_type(params).contains("q35")
}

/// Returns the machine type. Secure boot needs the system management mode of q35.
fn machine_type(params: &KvmParams) -> &str {
    match (params.machine_version.as_str(), params.firmware) {
        ("", Firmware::UefiSecure) => "q35",
        ("", _) => "pc",
        (named, _) => named,
    }
}

/// Checks that [`command`] supports all values of the spec, and returns warnings.
///
/// # Errors
/// `Invalid` for the first unsupported field, with its value and the accepted values.
pub fn check(spec: &GuestSpec) -> Result<Vec<String>, HvError> {
    let params = kvm_params(spec)?;
    let mut warnings = Vec::new();
    memory::check(spec, params)?;
    if !(1..=KVM_VCPUS_MAX).contains(&spec.vcpus) {
        return Err(invalid("vcpus", spec.vcpus, &format!("between 1 and {KVM_VCPUS_MAX}")));
    }
    params.check(Some(spec.vcpus)).map_err(invalid_parameter)?;
    if params.security_model == SecurityModel::Pool && spec.uid_pool.is_empty() {
        let accepted = "auto, none or user, because the cluster has no pool of user ids \
                        (`cluster modify --uid-pool`)";
        return Err(invalid("security_model", "pool", accepted));
    }
    if !is_pc(&params.machine_version) {
        let accepted = "pc, q35, or a version of them from `qemu-system-x86_64 -machine help`";
        return Err(invalid("machine_version", &params.machine_version, accepted));
    }
    if shell_words::split(&params.kvm_extra).is_none() {
        let accepted = "written as in a shell, with all quotes closed and without comments";
        return Err(invalid("kvm_extra", &params.kvm_extra, accepted));
    }
    if !spec.pci_devices.is_empty() && !params.acpi {
        return Err(invalid("acpi", false, "true, because the guest has PCI devices"));
    }
    devices::check(spec, params)?;
    netdev::check(&spec.nics, spec.disks.len(), params)?;
    machine::check(spec, params)?;
    display::parse_bind(params, spec.name.as_str(), spec.network_port)?;
    if !params.acpi {
        warnings.push("acpi is off: the guest cannot be asked to shut down".to_owned());
    }
    Ok(warnings)
}

/// Builds the command that starts a guest, paused before its first instruction. The command exits
/// when the QMP monitor is ready. The spec must have passed [`check`].
#[must_use]
pub fn command(plan: &LaunchPlan<'_>) -> Command {
    let LaunchPlan { spec, params, dir, .. } = plan;
    let rtc = if params.use_localtime { "base=localtime" } else { "base=utc" };
    // The process exits with the guest; `-S` lets us decide when the guest starts executing.
    let reboot = if params.reboot_behavior == RebootBehavior::Exit { "shutdown" } else { "reset" };
    let mut command = Command::new(&params.kvm_path)
        .args(["-name", spec.name.as_str()])
        .args(["-uuid", &spec.machine.identity.effective_uuid(spec.instance).to_string()])
        .args(["-no-user-config", "-nodefaults"])
        .args(["-machine", &machine_option(params)])
        .args(["-accel", plan.accelerator.as_str()])
        .args(["-smp", &smp_option(spec, params)])
        .args(["-rtc", rtc])
        .args(["-display", "none"])
        .args(["-action", &format!("reboot={reboot},shutdown=poweroff"), "-S", "-daemonize"])
        .arg("-pidfile")
        .arg(dir.pid_file())
        // A daemonized QEMU writes fatal errors to the log only if some logging is enabled. System
        // emulation never emits `strace` messages, so the log contains nothing but those errors.
        .args(["-d", "strace", "-D"])
        .arg(dir.log_file())
        .args(["-chardev", &socket_chardev("monitor0", &dir.qmp_socket())])
        .args(["-mon", "chardev=monitor0,mode=control"]);
    if let Some(model) = cpu::cpu_option(spec, params, plan.accelerator) {
        command = command.args(["-cpu", &model]);
    }

    if params.serial_console {
        command = command
            .args(["-chardev", &socket_chardev("serial0", &dir.serial_socket())])
            .args(["-device", "isa-serial,chardev=serial0"]);
    }
    if params.use_localtime {
        // The C library then caches the time zone, which it could not reread in an empty chroot.
        command = command.env("TZ", ":/etc/localtime");
    }
    command = with_board(command, plan);
    command = with_firmware(with_memory(command, plan), plan);
    command = tpm::with_tpm(command, params, dir);
    command = with_display(with_kernel(command, params), plan);
    command = with_nics(with_devices(command, plan), plan);
    if params.use_guest_agent {
        let address = controller_address(spec, Controller::Serial);
        command = command
            .args(["-chardev", &socket_chardev("qga0", &dir.guest_agent_socket())])
            .args(["-device", &format!("virtio-serial-pci,id=serial-bus0{address}")])
            .arg("-device")
            .arg("virtserialport,bus=serial-bus0.0,chardev=qga0,name=org.qemu.guest_agent.0");
    }
    if !spec.machine.board.follows_ganeti {
        // The RNG uses getrandom(2), so an isolated QEMU needs no device file.
        let address = controller_address(spec, Controller::Rng);
        command = command.args(["-device", &format!("virtio-rng-pci,id=gantry-rng{address}")]);
    }
    if params.watchdog {
        let address = controller_address(spec, Controller::Watchdog);
        command = command.args(["-device", &format!("i6300esb,id=watchdog0{address}")]);
    }
    // These may get the first free slots, so they must follow all devices with a stored address.
    command = cloud_init_seed::with_seed(with_spice_agent(command, plan), plan);
    command = command.args(shell_words::split(&params.kvm_extra).unwrap_or_default());
    pci::with_host_devices(command, plan)
}

pub(super) fn machine_option(params: &KvmParams) -> String {
    // This is a machine property because newer versions have removed `-no-acpi`.
    let acpi = if params.acpi { "acpi=on" } else { "acpi=off" };
    format!("type={},{acpi}", machine_type(params))
}

/// Returns the `-chardev` value for a listening Unix socket.
fn socket_chardev(id: &str, path: &Path) -> String {
    format!("socket,id={id},path={},server=on,wait=off", escape_commas(&path.to_string_lossy()))
}

/// Escapes a value in a comma-separated QEMU option by doubling its commas.
pub(super) fn escape_commas(value: &str) -> String {
    value.replace(',', ",,")
}

fn with_kernel(mut command: Command, params: &KvmParams) -> Command {
    if params.kernel_path.is_empty() {
        return command;
    }
    command = command.args(["-kernel", &params.kernel_path]);
    if !params.initrd_path.is_empty() {
        command = command.args(["-initrd", &params.initrd_path]);
    }
    let mut kernel_args = format!("root={} {}", params.root_path, params.kernel_args);
    if params.serial_console {
        kernel_args.push_str(&format!(" console=ttyS0,{}", params.serial_speed));
    }
    command.args(["-append", kernel_args.trim()])
}

/// Returns QEMU's id for a device: its kind and the first three groups of its UUID, as in Ganeti.
pub(super) fn device_id(kind: &str, uuid: &str) -> String {
    let groups: Vec<&str> = uuid.split('-').take(3).collect();
    format!("{kind}-{}", groups.join("-"))
}

mod cloud_init_network;
pub(crate) mod cloud_init_seed;
pub(crate) mod cpu;
pub(crate) mod devices;
pub(crate) mod display;
pub(crate) mod firmware;
pub(crate) mod host_key;
pub(crate) mod host_paths;
pub(crate) mod machine;
pub(crate) mod memory;
pub(crate) mod netdev;
mod pci;
pub(crate) mod shell_words;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod tpm;
