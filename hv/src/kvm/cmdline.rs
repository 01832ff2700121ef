//! QEMU's command line for a guest: pure, so that it can be read and tested as text.

use std::path::{Path, PathBuf};

use cpu::smp;
use devices::with_devices;
use display::{Display, with_display};
use firmware::with_firmware;
use gantry_host::Command;
use gantry_model::config::GuestSpec;
use gantry_model::params::{
    Firmware, HvParams, HypervisorKind, HypervisorParams, KVM_VCPUS_MAX, KvmParams, RebootBehavior,
    SecurityModel,
};
use memory::with_memory;
use netdev::{Cable, with_nics};
use serde::{Deserialize, Serialize};

pub(super) use crate::error::invalid;
use crate::error::{HvError, invalid_parameter};
use crate::kvm::run_dir::RunDir;

/// How a guest executes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Accelerator {
    /// By the processor.
    Kvm,
    /// Emulated.
    Tcg,
}

impl Accelerator {
    /// QEMU's word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Kvm => "kvm",
            Self::Tcg => "tcg",
        }
    }
}

/// An attached disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskPath {
    /// A regular file.
    File(PathBuf),
    /// A block device.
    BlockDevice(PathBuf),
    /// An image that QEMU reaches without the kernel.
    Rbd(gantry_host::RbdImage),
}

/// Everything that the command line depends on.
#[derive(Clone, Copy, Debug)]
pub struct LaunchPlan<'a> {
    /// The guest.
    pub spec: &'a GuestSpec,
    /// Its parameters, out of the spec.
    pub params: &'a KvmParams,
    /// Its disks, as in the spec.
    pub disks: &'a [DiskPath],
    /// How its interfaces are connected, as in the spec.
    pub cables: &'a [Cable],
    /// Where its display is.
    pub display: &'a Display,
    /// Its run directory.
    pub dir: &'a RunDir,
    /// How it shall execute.
    pub accelerator: Accelerator,
}

/// The parameters, if the guest is one of ours.
pub(super) fn kvm_params(spec: &GuestSpec) -> Result<&KvmParams, HvError> {
    match &spec.hvparams {
        HvParams::Kvm(params) => Ok(params),
        _ => {
            let accepted = HypervisorKind::Kvm.to_string();
            Err(invalid("hypervisor", spec.hvparams.kind(), &accepted))
        }
    }
}

/// Whether a machine has the buses that our devices need: a PC with PCI. Nothing is QEMU's choice.
fn is_pc(machine_version: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    matches!(machine_version, "" | "pc" | "q35")
        || (machine_version.starts_with("pc-") && machine_version.chars().all(plain))
}

/// Whether its chipset is ICH9, which has another disk controller and takes other slots.
pub(super) fn is_q35(params: &KvmParams) -> bool {
    machine_type(params).contains("q35")
}

/// Secure boot needs the system management mode of q35.
fn machine_type(params: &KvmParams) -> &str {
    match (params.machine_version.as_str(), params.firmware) {
        ("", Firmware::UefiSecure) => "q35",
        ("", _) => "pc",
        (named, _) => named,
    }
}

/// Whether all values are ones that [`command`] knows what to do with; gives warnings.
///
/// # Errors
/// Names the first field that is not, its value and what is accepted.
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
        let accepted = "written as in a shell, with all quotes closed";
        return Err(invalid("kvm_extra", &params.kvm_extra, accepted));
    }
    devices::check(&spec.disks, params)?;
    netdev::check(&spec.nics, spec.disks.len(), params)?;
    display::wanted(params, spec.name.as_str(), spec.network_port)?;
    if !params.acpi {
        warnings.push("acpi is off: the guest cannot be asked to shut down".to_owned());
    }
    Ok(warnings)
}

/// The command that starts a guest stopped before its first instruction, and returns when its
/// monitor can be talked to. Values must have passed [`check`].
#[must_use]
pub fn command(plan: &LaunchPlan<'_>) -> Command {
    let LaunchPlan { spec, params, dir, .. } = plan;
    let rtc = if params.use_localtime { "base=localtime" } else { "base=utc" };
    // The process ends with the guest; `-S` lets us decide when the guest begins.
    let reboot = if params.reboot_behavior == RebootBehavior::Exit { "shutdown" } else { "reset" };
    let mut command = Command::new(&params.kvm_path)
        .args(["-name", spec.name.as_str()])
        .args(["-uuid", &spec.instance.to_string()])
        .args(["-no-user-config", "-nodefaults"])
        .args(["-machine", &machine(params)])
        .args(["-accel", plan.accelerator.as_str()])
        .args(["-smp", &smp(spec, params)])
        .args(["-rtc", rtc])
        .args(["-display", "none"])
        .args(["-action", &format!("reboot={reboot},shutdown=poweroff"), "-S", "-daemonize"])
        .arg("-pidfile")
        .arg(dir.pid())
        // A daemon's last words go to the log only if something is logged: `strace` is a kind of
        // message that a machine emulator never has, so nothing but last words is in there.
        .args(["-d", "strace", "-D"])
        .arg(dir.log())
        .args(["-chardev", &socket("monitor0", &dir.qmp())])
        .args(["-mon", "chardev=monitor0,mode=control"]);
    if let Some(model) = cpu::model(spec, params) {
        command = command.args(["-cpu", &model]);
    }

    if params.serial_console {
        command = command
            .args(["-chardev", &socket("serial0", &dir.serial())])
            .args(["-device", "isa-serial,chardev=serial0"]);
    }
    if params.use_localtime {
        // The C library then keeps the zone, which it could not read again in an empty directory.
        command = command.env("TZ", ":/etc/localtime");
    }
    command = with_firmware(with_memory(command, plan), plan);
    command = tpm::with_tpm(command, params, dir);
    command = with_display(boot(command, params), plan);
    command = with_nics(with_devices(command, plan), plan);
    if params.use_guest_agent {
        command = command
            .args(["-chardev", &socket("qga0", &dir.guest_agent())])
            .args(["-device", "virtio-serial-pci,id=serial-bus0"])
            .arg("-device")
            .arg("virtserialport,bus=serial-bus0.0,chardev=qga0,name=org.qemu.guest_agent.0");
    }
    command = cloud_init_seed::with_seed(command, plan);
    // It draws from getrandom(2), so an isolated QEMU needs no device file.
    command = command.args(["-device", "virtio-rng-pci,id=gantry-rng"]);
    command.args(shell_words::split(&params.kvm_extra).unwrap_or_default())
}

pub(super) fn machine(params: &KvmParams) -> String {
    // As a property of the machine: the option -no-acpi is gone from newer versions.
    let acpi = if params.acpi { "acpi=on" } else { "acpi=off" };
    format!("type={},{acpi}", machine_type(params))
}

/// A listening socket.
fn socket(id: &str, path: &Path) -> String {
    format!("socket,id={id},path={},server=on,wait=off", escaped(&path.to_string_lossy()))
}

/// A value among others of an option: a comma in it ends it, unless doubled.
pub(super) fn escaped(value: &str) -> String {
    value.replace(',', ",,")
}

fn boot(mut command: Command, params: &KvmParams) -> Command {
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

/// The kind and the first three groups of the id (row H156).
pub(super) fn device_id(kind: &str, uuid: &str) -> String {
    let groups: Vec<&str> = uuid.split('-').take(3).collect();
    format!("{kind}-{}", groups.join("-"))
}

pub(crate) mod cloud_init_seed;
pub(crate) mod cpu;
pub(crate) mod devices;
pub(crate) mod display;
pub(crate) mod firmware;
pub(crate) mod host_paths;
pub(crate) mod memory;
pub(crate) mod netdev;
pub(crate) mod shell_words;
#[cfg(test)]
mod tests;
pub(crate) mod tpm;
