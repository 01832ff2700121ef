//! Reads a guest of Proxmox VE: from its host, from a vzdump archive, or from copies of its files.
//!
//! The configuration has no addresses, because Proxmox derives them from the names of the devices.
//! [`board`] repeats its rules as of qemu-server 9.2, so that the guest finds the same machine.

mod backup;
mod board;
mod config;
mod disks;
mod host;
mod nics;
mod operation;
mod system;
mod vma;

use std::collections::BTreeSet;
use std::path::Path;

use gantry_model::params::ScsiController;

pub(crate) use self::backup::Backup;
use self::board::Chipset;
use self::config::Config;
use self::disks::Volume;
pub(crate) use self::host::HostGuest;
use crate::args::DiskFormat;
use crate::error::ConvertError;
use crate::layout::Layout;
use crate::machine::{Image, Machine};

/// The major and minor version of QEMU, or of a machine type.
type Version = (u32, u32);

/// Why a configuration cannot become an instance.
#[derive(Debug, thiserror::Error)]
enum ProxmoxError {
    #[error("line {0} must be KEY: VALUE, as in the configuration of a Proxmox guest")]
    Syntax(usize),
    #[error("{key}: {value:?} must be {expected}")]
    Value { key: String, value: String, expected: &'static str },
    #[error("it describes a container, and only virtual machines can be imported")]
    Container,
    #[error("it has no settings of a Proxmox guest")]
    Empty,
    #[error("the guest is for {0:?}, and only x86_64 can be imported")]
    Architecture(String),
    #[error("the guest is hibernated; resume it, and shut it down")]
    Hibernated,
    #[error("the guest is locked for {0:?}; wait until that has ended")]
    Locked(String),
    #[error("each disk needs a file of its own, named {0:?}, beside the configuration")]
    MissingFile(String),
}

fn invalid(key: &str, value: &str, expected: &'static str) -> ProxmoxError {
    ProxmoxError::Value { key: key.to_owned(), value: value.to_owned(), expected }
}

/// What is known besides the configuration.
#[derive(Default)]
struct Origin<'a> {
    /// The version of QEMU on the host.
    qemu: Option<Version>,
    /// The drives that a backup has. `None` means all.
    saved_drives: Option<&'a BTreeSet<String>>,
}

/// A machine whose disks have no images yet.
struct Guest {
    machine: Machine,
    /// One for each disk.
    volumes: Vec<Volume>,
}

fn read(text: &str, origin: &Origin<'_>) -> Result<Guest, ProxmoxError> {
    let mut config = Config::parse(text)?;
    check_importable(&mut config)?;
    let mut machine = Machine::default();
    let chipset = Chipset::read(&mut config, origin.qemu, &mut machine)?;
    let mut layout = Layout {
        board: chipset.board(),
        is_q35: chipset.is_q35,
        has_uefi: config.get("bios") == Some("ovmf"),
        scsi_controller: ScsiController::Lsi,
        disks: Vec::new(),
        nics: Vec::new(),
    };
    system::read(&mut config, &mut machine)?;
    let mut volumes = disks::read(&mut config, &chipset, origin, &mut layout, &mut machine)?;
    nics::read(&mut config, &chipset, &mut layout, &mut machine)?;
    layout.apply(&mut machine);
    volumes.extend(disks::read_firmware(&mut config, &chipset, origin, &mut machine)?);
    operation::read(config, &mut machine);
    Ok(Guest { machine, volumes })
}

fn check_importable(config: &mut Config) -> Result<(), ProxmoxError> {
    if config.get("rootfs").is_some() {
        return Err(ProxmoxError::Container);
    }
    if config.get("vmstate").is_some() {
        return Err(ProxmoxError::Hibernated);
    }
    if let Some(reason) = config.take("lock") {
        return Err(ProxmoxError::Locked(reason));
    }
    match config.take("arch") {
        Some(architecture) if architecture != "x86_64" => {
            Err(ProxmoxError::Architecture(architecture))
        }
        _ => Ok(()),
    }
}

/// Reads a copy of a configuration, whose disks are files beside it, named after their volumes.
pub(crate) fn read_copy(dir: &Path, file: &str, text: &str) -> Result<Machine, ConvertError> {
    let reject = |problem| ConvertError::invalid(file, problem);
    let Guest { mut machine, volumes } = read(text, &Origin::default()).map_err(reject)?;
    let mut used = BTreeSet::new();
    for (disk, volume) in machine.disks.iter_mut().zip(volumes) {
        let name = volume.id.rsplit([':', '/']).next().unwrap_or_default();
        // The volumes of LVM, ZFS and Ceph have no extension, but their copies often do.
        let mut candidates = [name.to_owned(), format!("{name}.raw")].into_iter();
        let found = candidates.find(|name| dir.join(name).symlink_metadata().is_ok());
        let Some(file) = found.filter(|file| used.insert(file.clone())) else {
            return Err(reject(ProxmoxError::MissingFile(name.to_owned())));
        };
        let format = if volume.format == "raw" { DiskFormat::Raw.uri() } else { volume.format };
        disk.image = Some(Image { file, format: format.to_owned(), ..Image::default() });
    }
    Ok(machine)
}
