//! Converts an export to an OVF or OVA package.

use std::fs::File;
use std::path::{Path, PathBuf};

use gantry_model::config::FirmwareDisk;
use gantry_model::config::exports::{CONFIG_BYTES_MAX, ExportConfig};
use gantry_model::names::InstanceName;

use crate::args::{DiskFormat, ExportArgs};
use crate::config::ConfigError;
use crate::error::ConvertError;
use crate::machine::{Disk, Image, Machine, MachineError};
use crate::staging::Staging;
use crate::{Event, EventCallback, archive, config, descriptor, disks, files, manifest};

/// Why an export cannot become a package.
#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error("QEMU 2.2 removed the format cow; use qcow2, vmdk or raw")]
    CowFormat,
    #[error("set {name} in [backend] to a number above 0")]
    MissingBackendParameter { name: &'static str },
    #[error("remove the control characters from {line:?}")]
    ControlCharacters { line: String },
    #[error("it has {found} bytes instead of {written}; copy the export again")]
    DumpLength { found: u64, written: u64 },
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Machine(#[from] MachineError),
}

pub(crate) fn run(args: &ExportArgs, report: EventCallback<'_>) -> Result<PathBuf, ConvertError> {
    if args.format == DiskFormat::Cow {
        return Err(ConvertError::usage("--format", ExportError::CowFormat));
    }
    let path = std::path::absolute(&args.export).map_err(ConvertError::io("open", &args.export))?;
    let path = if path.is_dir() { path.join(config::FILE) } else { path };
    let dir = path.parent().unwrap_or(&path);
    let file = File::open(&path).map_err(ConvertError::io("open", &path))?;
    let config = ExportConfig::parse(&files::read_text(file, &path, CONFIG_BYTES_MAX)?);
    let config = config.map_err(|error| ConvertError::invalid(&path, error.to_string()))?;
    let mut machine =
        describe_machine(args, &config).map_err(|error| ConvertError::invalid(&path, error))?;
    let is_raw = config::has_whole_disks(&config);
    let dumps = machine.disks.iter_mut().map(|disk| open_dump(dir, disk, is_raw));
    let dumps = dumps.collect::<Result<Vec<_>, _>>()?;

    let [ovf, mf, ova] =
        ["ovf", "mf", "ova"].map(|extension| format!("{}.{extension}", machine.name));
    let suffix = format!("{}{}", args.format.name(), if args.compress { ".gz" } else { "" });
    let images: Vec<String> =
        (0..dumps.len()).map(|index| format!("{}-disk{index}.{suffix}", machine.name)).collect();
    // The descriptor appears last, when the package is complete.
    let results = if args.ova {
        vec![ova.clone()]
    } else {
        [&images[..], &[mf.clone(), ovf.clone()]].concat()
    };
    let staging = Staging::new(args.output_dir.as_deref().unwrap_or(dir))?;
    for name in &results {
        staging.check_free(name)?;
    }
    let work_dir = staging.dir();
    for ((disk, dump), name) in machine.disks.iter_mut().zip(dumps).zip(&images) {
        report(Event::Progress(format!("Writing {name}")));
        disk.image = Some(write_image(args, dump, work_dir, name)?);
    }
    files::write_text(&work_dir.join(&ovf), &descriptor::write(&machine, args.external))?;
    report(Event::Progress("Computing the checksums".to_owned()));
    let listed = [std::slice::from_ref(&ovf), &images].concat();
    files::write_text(&work_dir.join(&mf), &manifest::generate(work_dir, &listed)?)?;
    if args.ova {
        report(Event::Progress(format!("Packing {ova}")));
        // The OVF standard prescribes this order of the files.
        archive::pack(work_dir, &[&[ovf, mf], &images[..]].concat(), &work_dir.join(ova))?;
    }
    if config.private.names().next().is_some() {
        report(Event::Warning("The private OS parameters are left out".to_owned()));
    }
    staging.publish(&results)
}

fn describe_machine(args: &ExportArgs, config: &ExportConfig) -> Result<Machine, ExportError> {
    let mut machine = config::read(config)?;
    let name = args.name.clone().map_or_else(|| InstanceName::new(&machine.name), Ok);
    machine.rename(name.map_err(MachineError::Name)?.into());
    for name in ["vcpus", "maxmem"] {
        let value = machine.backend.get(name).and_then(|value| value.parse::<u32>().ok());
        value.filter(|value| *value > 0).ok_or(ExportError::MissingBackendParameter { name })?;
    }
    if args.external {
        // Other hypervisors would show firmware disks to the guest as ordinary disks.
        machine.disks.retain(|disk| FirmwareDisk::from_name(disk.name.as_deref()).is_none());
    } else {
        machine.check_parameters()?;
    }
    let text = descriptor::write(&machine, args.external);
    match text.lines().find(|line| line.contains(char::is_control)) {
        Some(line) => Err(ExportError::ControlCharacters { line: line.trim().to_owned() }),
        None => Ok(machine),
    }
}

/// Opens a disk's dump. Only its length tells whether an OS script has copied the whole disk.
fn open_dump(dir: &Path, disk: &mut Disk, is_raw: bool) -> Result<File, ConvertError> {
    let Image { file, file_bytes, .. } = disk.image.take().unwrap_or_default();
    let dump = files::open_in(dir, &file)?;
    let found = files::length(&dump, &file)?;
    let capacity = disk.capacity_bytes;
    let written = file_bytes.unwrap_or(if is_raw { found.max(capacity) } else { found });
    if found != written {
        return Err(ConvertError::invalid(file, ExportError::DumpLength { found, written }));
    }
    if !is_raw && found != capacity {
        return Err(ConvertError::NotWholeDisk { file });
    }
    disk.capacity_bytes = found.max(capacity);
    Ok(dump)
}

fn write_image(
    args: &ExportArgs,
    dump: File,
    dir: &Path,
    name: &str,
) -> Result<Image, ConvertError> {
    let path = dir.join(name);
    match (args.compress, args.format) {
        (false, format) => disks::convert_to_image(dump, format, &path)?,
        (true, DiskFormat::Raw) => disks::compress(dump, &path)?,
        (true, format) => {
            let plain = path.with_extension("");
            disks::convert_to_image(dump, format, &plain)?;
            disks::compress(File::open(&plain).map_err(ConvertError::io("open", &plain))?, &path)?;
            std::fs::remove_file(&plain).map_err(ConvertError::io("remove", &plain))?;
        }
    }
    Ok(Image {
        file: name.to_owned(),
        file_bytes: Some(files::length(&files::open_in(dir, name)?, name)?),
        format: args.format.uri().to_owned(),
        is_gzip: args.compress,
        ..Image::default()
    })
}
