//! Reads a machine from the folder that VMware's ESXi, Workstation or Fusion keeps it in.

mod devices;
mod vmdk;
mod vmx;

use std::path::Path;

use gantry_model::config::InstanceSettings;
use gantry_model::params::Firmware;
use uuid::Uuid;

pub(crate) use self::vmdk::copy_sparse_extent;
use self::vmx::Vmx;
use crate::error::ConvertError;
use crate::machine::Machine;

/// From this version of the hardware on, the guest reads the start of its UUID as little-endian.
const LITTLE_ENDIAN_UUID_SINCE: u32 = 13;

/// The prefixes of the devices that an instance lacks.
const LOST_DEVICES: [(&str, &str); 7] = [
    ("floppy", "a floppy drive"),
    ("parallel", "a parallel port"),
    ("pcipassthru", "a PCI device of the host"),
    ("serial", "an instance has one serial port, for its console"),
    ("sharedfolder", "a directory of the host"),
    ("sound", "-H kvm:soundhw=hda adds a sound card"),
    ("vtpm", "a TPM; encrypted disks need their recovery keys"),
];

/// Why a `.vmx` file cannot become an instance.
#[derive(Debug, thiserror::Error)]
enum VmxError {
    #[error("line {0} must be KEY = \"VALUE\"")]
    Syntax(usize),
    #[error("{key}: {value:?} must be {expected}")]
    Value { key: String, value: String, expected: &'static str },
    #[error("the machine is encrypted; decrypt it in VMware first")]
    Encrypted,
    #[error("the machine is suspended; resume it in VMware, and shut it down")]
    Suspended,
    #[error("{0:?} shows that the machine is running; shut it down, and close it in VMware")]
    Running(String),
}

pub(crate) fn read(dir: &Path, file: &str) -> Result<Machine, ConvertError> {
    let reject = |problem| ConvertError::invalid(file, problem);
    let vmx = Vmx::open(dir, file)?;
    check_stopped(dir, &vmx).map_err(reject)?;
    let mut machine = Machine::default();
    read_system(&vmx, &mut machine).map_err(reject)?;
    devices::read(dir, file, &vmx, &mut machine)?;
    for device in vmx.present_devices() {
        if let Some((_, why)) = LOST_DEVICES.iter().find(|(prefix, _)| device.starts_with(prefix)) {
            machine.report.lose(device, *why);
        }
    }
    machine.report.lose("VMware Tools", "they do nothing here; install qemu-guest-agent instead");
    Ok(machine)
}

fn check_stopped(dir: &Path, vmx: &Vmx) -> Result<(), VmxError> {
    if vmx.get("encryption.keysafe").is_some() {
        return Err(VmxError::Encrypted);
    }
    if vmx.get("checkpoint.vmstate").is_some() {
        return Err(VmxError::Suspended);
    }
    // Workstation locks with directories; ESXi has a swap file, and on NFS hidden lock files.
    let names = Path::new(".").join(dir).read_dir().into_iter().flatten().flatten();
    let mut names = names.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let is_lock = |name: &String| {
        name.ends_with(".lck") || name.ends_with(".vswp") || name.starts_with(".lck-")
    };
    names.find(is_lock).map_or(Ok(()), |name| Err(VmxError::Running(name)))
}

fn read_system(vmx: &Vmx, machine: &mut Machine) -> Result<(), VmxError> {
    machine.name = vmx.get("displayname").unwrap_or_default().to_ascii_lowercase();
    let memory = vmx.number("memsize")?.ok_or_else(|| vmx.invalid("memsize", "a number"))?;
    let n_cpus = vmx.number("numvcpus")?.unwrap_or(1);
    for (name, value) in [("maxmem", memory), ("minmem", memory), ("vcpus", n_cpus)] {
        machine.backend.insert(name.to_owned(), value.to_string());
    }
    let cores = vmx.number("cpuid.corespersocket")?.unwrap_or(1).max(1);
    let sockets = if n_cpus.is_multiple_of(cores) { n_cpus / cores } else { 1 };
    machine.set_kvm("cpu_sockets", &sockets.to_string());
    machine.report.keep("memsize", format!("{memory} MiB"));
    machine.report.keep("numvcpus", format!("{n_cpus}, in {sockets} sockets"));
    machine.report.change("CPU model", "it becomes the cluster's default");

    if let Some(text) = vmx.get("uuid.bios") {
        let uuid = Uuid::parse_str(&text.replace([' ', '-'], ""));
        let mut uuid = uuid.map_err(|_| vmx.invalid("uuid.bios", "16 hexadecimal bytes"))?;
        if vmx.number("virtualhw.version")?.unwrap_or_default() >= LITTLE_ENDIAN_UUID_SINCE {
            uuid = Uuid::from_bytes_le(uuid.into_bytes());
        }
        machine.stored.insert("uuid".to_owned(), uuid.to_string());
        machine.report.keep("uuid.bios", uuid.to_string());
    }
    let firmware = match (vmx.has_uefi(), vmx.flag("uefi.secureboot.enabled")) {
        (false, _) => Firmware::Bios,
        (true, false) => Firmware::Uefi,
        (true, true) => Firmware::UefiSecure,
    };
    machine.set_kvm("firmware", firmware.as_str());
    machine.set_kvm("kernel_path", "");
    machine.report.keep("firmware", firmware.as_str());
    if vmx.has_uefi() {
        machine.report.lose("nvram", "UEFI's boot entries and keys are new");
    }
    let is_windows = vmx.get("guestos").is_some_and(|name| name.starts_with("win"));
    machine.set_kvm("use_localtime", &is_windows.to_string());
    machine.set_kvm("hyperv", &is_windows.to_string());

    if let Some(notes) = vmx.get("annotation").map(|text| text.replace('\r', "")) {
        match InstanceSettings::default().set("notes", &notes) {
            Ok(()) => {
                machine.settings.insert("notes".to_owned(), notes);
                machine.report.keep("annotation", "as the setting notes");
            }
            Err(error) => machine.report.lose("annotation", error.to_string()),
        }
    }
    Ok(())
}
