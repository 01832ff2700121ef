//! Chooses the reader for a source. A new kind of source needs one line here.

use std::path::{Path, PathBuf};

use gantry_model::config::FirmwareDisk;
use gantry_model::units::MiB;

use super::folder::{Folder, Ova};
use super::{DiskSource, ImportOptions, Source};
use crate::error::ConvertError;
use crate::machine::Machine;
use crate::{archive, descriptor, disks, files, package, proxmox, vmware};

/// The endings of vzdump's archives of virtual machines.
const BACKUP_ENDINGS: [&str; 4] = [".vma", ".vma.zst", ".vma.gz", ".vma.lzo"];

#[derive(Debug, thiserror::Error)]
enum SourceError {
    #[error(
        "it must be a Proxmox configuration (.conf) or backup (.vma, .vma.zst, .vma.gz, \
         .vma.lzo), a libvirt domain (.xml), an .ova or .ovf package, or a VMware .vmx file or its \
         folder; for a disk image alone, use `gantry instance create --image`"
    )]
    UnknownKind,
    #[error("it is the backup of a container, and only virtual machines can be imported")]
    Container,
    #[error("a folder must have exactly one .vmx file, but has {0}; name the file")]
    Folder(usize),
}

pub(super) type Opened = (Machine, Box<dyn DiskSource>);

pub(super) fn open(source: &Source, options: &ImportOptions) -> Result<Opened, ConvertError> {
    let is_domain = matches!(source, Source::Path(path) if lowercase_name(path).ends_with(".xml"));
    if options.host_root.is_some() && !is_domain {
        return Err(ConvertError::usage("--host-root", package::ImportError::NotADomain));
    }
    match source {
        Source::Proxmox { host, vmid } => {
            let (machine, guest) = proxmox::HostGuest::open(&options.ssh, host.as_deref(), *vmid)?;
            Ok((machine, Box::new(guest)))
        }
        Source::Path(path) if path.is_dir() => open_file(&find_vmx(path)?, options),
        Source::Path(path) => open_file(path, options),
    }
}

fn lowercase_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase()
}

fn find_vmx(dir: &Path) -> Result<PathBuf, ConvertError> {
    let entries = dir.read_dir().map_err(ConvertError::io("read", dir))?;
    let paths = entries.flatten().map(|entry| entry.path());
    let is_vmx = |name: String| name.ends_with(".vmx") && !name.starts_with("._");
    let found: Vec<PathBuf> = paths.filter(|path| is_vmx(lowercase_name(path))).collect();
    match <[PathBuf; 1]>::try_from(found) {
        Ok([path]) => Ok(path),
        Err(found) => Err(ConvertError::invalid(dir, SourceError::Folder(found.len()))),
    }
}

fn open_file(path: &Path, options: &ImportOptions) -> Result<Opened, ConvertError> {
    // Opening a pipe would wait forever.
    if !path.metadata().map_err(ConvertError::io("open", path))?.is_file() {
        return Err(ConvertError::invalid(path, SourceError::UnknownKind));
    }
    let name = lowercase_name(path);
    if BACKUP_ENDINGS.iter().any(|ending| name.ends_with(ending)) {
        let (machine, backup) = proxmox::Backup::open(path)?;
        return Ok((machine, Box::new(backup)));
    }
    let dir = path.parent().unwrap_or(path);
    let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let read = || files::read_text(files::open_in(dir, &file)?, path, descriptor::BYTES_MAX);
    let mut machine = match name.rsplit('.').next().unwrap_or_default() {
        "ova" => {
            let (file, text) = archive::read_descriptor(path)?;
            let mut machine = package::read_machine(dir, &file, &text, None)?;
            report_kept(&mut machine);
            return Ok((machine, Box::new(Ova(path.to_owned()))));
        }
        "ovf" | "xml" => package::read_machine(dir, &file, &read()?, options.host_root.as_deref())?,
        "conf" => proxmox::read_copy(dir, &file, &read()?)?,
        "vmx" => vmware::read(dir, &file)?,
        _ if name.starts_with("vzdump-lxc") => {
            return Err(ConvertError::invalid(path, SourceError::Container));
        }
        _ => return Err(ConvertError::invalid(path, SourceError::UnknownKind)),
    };
    for disk in &mut machine.disks {
        disk.capacity_bytes = disks::measure(dir, disk)?.max(disk.capacity_bytes);
    }
    if name.ends_with(".ovf") || name.ends_with(".xml") {
        report_kept(&mut machine);
    }
    Ok((machine, Box::new(Folder { dir: dir.to_owned(), description: file })))
}

/// The readers of XML report only what they cannot keep.
fn report_kept(machine: &mut Machine) {
    let report = &mut machine.report;
    for (name, value) in [
        ("UUID", machine.stored.get("uuid").cloned()),
        ("memory", machine.backend.get("maxmem").map(|mib| format!("{mib} MiB"))),
        ("CPUs", machine.backend.get("vcpus").cloned()),
        ("CPU model", machine.hv_params.get("cpu_type").cloned()),
        ("firmware", machine.hv_params.get("firmware").cloned()),
    ] {
        if let Some(value) = value {
            report.keep(name, value);
        }
    }
    for (index, disk) in machine.disks.iter().enumerate() {
        let size = MiB::from_bytes_floor(disk.capacity_bytes).in_words();
        match (disk.firmware(), &disk.image) {
            (Some(FirmwareDisk::Variables), _) => report.keep("UEFI variables", "on disk efivars"),
            (Some(FirmwareDisk::Tpm), _) => report.keep("TPM state", "on disk tpmstate"),
            (None, Some(image)) => {
                report.keep(&format!("disk {index}"), format!("{size} from {:?}", image.file));
            }
            (None, None) => report.keep(&format!("disk {index}"), format!("{size}, empty")),
        }
    }
    for (index, nic) in machine.nics.iter().enumerate() {
        if let Some(mac) = nic.get("mac") {
            report.keep(&format!("interface {index}"), mac);
        }
    }
}
