//! Reads an OVF or OVA package or a libvirt domain, and converts it for `gantry ovf import`.

use std::collections::BTreeSet;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use gantry_host::fs::durable;
use gantry_model::config::exports::CONFIG_BYTES_MAX;
use gantry_model::names::InstanceName;
use gantry_model::params::HypervisorKind;

use crate::args::ImportArgs;
use crate::error::ConvertError;
use crate::libvirt::{self, DomainFiles};
use crate::machine::{Machine, MachineError};
use crate::staging::Staging;
use crate::{Event, EventCallback, archive, config, descriptor, disks, files, manifest, options};

/// Why a package cannot become an export.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImportError {
    #[error("the name of a package must end in .ovf or .ova, and that of a libvirt domain in .xml")]
    UnknownExtension,
    #[error("{line:?} must not contain control characters")]
    ControlCharacters { line: String },
    #[error("its parameters must not exceed {CONFIG_BYTES_MAX} bytes")]
    ConfigTooLarge,
    #[error("it is only for a libvirt domain")]
    NotADomain,
    #[error("each disk needs a file of its own beside the XML; on the host, use --host-root /")]
    NotBesideDomain,
}

pub(crate) fn run(
    args: &ImportArgs,
    exports: &Path,
    report: EventCallback<'_>,
) -> Result<PathBuf, ConvertError> {
    // Mistakes in the options are reported before a large package is unpacked.
    options::apply(args, &mut Machine::default())?;
    args.package.metadata().map_err(ConvertError::io("open", &args.package))?;
    let output = args.output_dir.as_deref().unwrap_or(exports);
    let staging = Staging::new(output)?;
    if let Some(name) = &args.name {
        staging.check_free(name.as_str())?;
    }
    let (dir, ovf) = unpack_and_find_descriptor(&args.package, &staging, report)?;
    let text = files::open_in(&dir, &ovf)?;
    let text = files::read_text(text, Path::new(&ovf), descriptor::BYTES_MAX)?;
    let mut machine = read_machine(&dir, &ovf, &text, args.host_root.as_deref())?;
    // The names of domains are seldom host names, so another one does not make this a copy.
    if let Some(name) = args.name.as_ref().filter(|_| is_domain(&ovf)) {
        machine.name = name.to_string();
    }
    let had_disks = !machine.disks.is_empty();
    let changed = find_risky_parameters(&machine);
    options::apply(args, &mut machine)?;
    let name = args.name.clone().map_or_else(|| InstanceName::new(&machine.name), Ok);
    let name = name.map_err(|error| ConvertError::invalid(&ovf, MachineError::Name(error)))?;
    machine.rename(name.into());
    machine.check().map_err(|error| ConvertError::invalid(&ovf, error))?;
    render_config(&machine).map_err(|error| ConvertError::invalid(&ovf, error))?;
    staging.check_free(&machine.name)?;
    verify(&dir, &ovf, &machine, report)?;

    let export = staging.dir().join(&machine.name);
    create_dir(&export)?;
    write_dumps(&dir, &mut machine, &export, report)?;
    let text = render_config(&machine).map_err(|error| ConvertError::invalid(&ovf, error))?;
    let path = export.join(config::FILE);
    durable::write(&path, text.as_bytes()).map_err(ConvertError::io("write", &path))?;
    let export = staging.publish(&[machine.name])?;

    for setting in machine.report.0 {
        report(Event::Change(setting.detail));
    }
    let mut warn = |text: String| report(Event::Warning(text));
    if had_disks && machine.disks.iter().all(|disk| disk.image.is_none()) {
        warn("The export contains no disk image of the package".to_owned());
    }
    if !changed.is_empty() {
        warn(format!(
            "The package sets hypervisor parameters that can give a guest access to the node; \
             check them in config.ini: {changed:?}"
        ));
    }
    let is_inside = |(path, parent): (PathBuf, PathBuf)| path.starts_with(parent);
    if !export.canonicalize().ok().zip(exports.canonicalize().ok()).is_some_and(is_inside) {
        warn(format!("Move the export to {} for `gnt-backup import`", exports.display()));
    }
    Ok(export)
}

fn is_domain(file: &str) -> bool {
    Path::new(file).extension().is_some_and(|extension| extension.eq_ignore_ascii_case("xml"))
}

/// Reads `text`, which is the content of the descriptor or domain `file` in `dir`.
pub(crate) fn read_machine(
    dir: &Path,
    file: &str,
    text: &str,
    host_root: Option<&Path>,
) -> Result<Machine, ConvertError> {
    if !is_domain(file) {
        if host_root.is_some() {
            return Err(ConvertError::usage("--host-root", ImportError::NotADomain));
        }
        return descriptor::read(text).map_err(|error| ConvertError::invalid(file, error));
    }
    let files = DomainFiles { dir, host_root };
    let machine =
        libvirt::read(text, &files).map_err(|error| ConvertError::invalid(file, error))?;
    let mut names = BTreeSet::new();
    let images = machine.disks.iter().filter_map(|disk| disk.image.as_ref());
    for image in images.filter(|image| image.host_path.is_none()) {
        if !names.insert(&image.file) || !dir.join(&image.file).exists() {
            return Err(ConvertError::invalid(&image.file, ImportError::NotBesideDomain));
        }
    }
    Ok(machine)
}

pub(crate) fn create_dir(path: &Path) -> Result<(), ConvertError> {
    DirBuilder::new().mode(0o700).create(path).map_err(ConvertError::io("create", path))
}

/// Unpacks the package if it is an OVA. Returns its directory and the name of its descriptor.
fn unpack_and_find_descriptor(
    package: &Path,
    staging: &Staging,
    report: EventCallback<'_>,
) -> Result<(PathBuf, String), ConvertError> {
    let has_extension = |expected: &str| {
        package.extension().is_some_and(|actual| actual.eq_ignore_ascii_case(expected))
    };
    if has_extension("ova") {
        report(Event::Progress(format!("Unpacking {package:?}")));
        // This is not a valid instance name, so it cannot collide with the export.
        let dir = staging.dir().join(".package");
        create_dir(&dir)?;
        return archive::unpack(package, &dir).map(|ovf| (dir, ovf));
    }
    match package
        .parent()
        .zip(package.file_name())
        .filter(|_| has_extension("ovf") || has_extension("xml"))
    {
        Some((dir, name)) => Ok((dir.to_owned(), name.to_string_lossy().into_owned())),
        None => Err(ConvertError::invalid(package, ImportError::UnknownExtension)),
    }
}

/// Checks the files of a package against its manifest, if it has one.
pub(crate) fn verify(
    dir: &Path,
    ovf: &str,
    machine: &Machine,
    report: EventCallback<'_>,
) -> Result<(), ConvertError> {
    let mut used = vec![ovf];
    for image in machine.disks.iter().filter_map(|disk| disk.image.as_ref()) {
        image.open(dir)?;
        used.push(&image.file);
    }
    let companion = |extension: &str| {
        let name = Path::new(ovf).with_extension(extension);
        dir.join(&name).symlink_metadata().ok().map(|_| name.to_string_lossy().into_owned())
    };
    if let Some(name) = companion("cert") {
        report(Event::Warning(format!("The signature in {name:?} is not verified")));
    }
    if let Some(name) = companion("mf") {
        manifest::verify(dir, &name, &used, report)?;
    }
    Ok(())
}

fn write_dumps(
    dir: &Path,
    machine: &mut Machine,
    export: &Path,
    report: EventCallback<'_>,
) -> Result<(), ConvertError> {
    for (index, disk) in machine.disks.iter_mut().enumerate() {
        report(Event::Progress(format!("Writing disk {index}")));
        let path = export.join(config::dump_name(index));
        disk.capacity_bytes = disks::convert_to_dump(dir, disk, &path)?;
        // Ganeti's converter also wraps the dumps of OS scripts as if they were disks.
        if index == 0 && disk.image.is_some() && disks::has_unknown_content(&path) {
            let text = "Disk 0 has no partition table or known file system, so it may not boot";
            report(Event::Warning(text.to_owned()));
        }
    }
    Ok(())
}

pub(crate) fn render_config(machine: &Machine) -> Result<String, ImportError> {
    let text = config::write(machine).to_text();
    // Ganeti would treat a carriage return as the end of a line.
    let is_unsafe =
        |character: char| character.is_control() && character != '\n' && character != '\t';
    if let Some(line) = text.split('\n').find(|line| line.contains(is_unsafe)) {
        return Err(ImportError::ControlCharacters { line: line.to_owned() });
    }
    if text.len() > CONFIG_BYTES_MAX {
        return Err(ImportError::ConfigTooLarge);
    }
    Ok(text)
}

/// The hypervisor parameters that differ from their defaults and may name files or programs.
fn find_risky_parameters(machine: &Machine) -> Vec<String> {
    let kind = machine.hypervisor.as_deref().and_then(HypervisorKind::from_name);
    let specs = kind.map_or(&[][..], HypervisorKind::specs);
    let is_risky = |(name, value): &(&String, &String)| {
        let may_name_file =
            value.contains('/') || name.ends_with("_extra") || name.starts_with("extra_");
        may_name_file
            && specs.iter().any(|spec| spec.name == *name && spec.default.to_text() != **value)
    };
    let params = machine.hv_params.iter().chain(&machine.hv_defaults);
    params.filter(is_risky).map(|(name, _)| name.clone()).collect()
}
