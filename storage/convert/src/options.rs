//! Applies the import options that override settings of the package.

use gantry_model::config::DiskTemplate;
use gantry_model::config::exports::Section;
use gantry_model::params::{BackendOverrides, HvOverrides, HypervisorKind, ParamError};
use gantry_model::tags::check_tags;
use gantry_model::units::MiB;

use crate::args::ImportArgs;
use crate::error::ConvertError;
use crate::machine::{Disk, DiskError, Machine, NIC_FIELDS, NicError, check_nic, explicit_value};

/// The reason why the value of an option is rejected.
#[derive(Debug, thiserror::Error)]
enum OptionError {
    #[error("{0:?} is given twice")]
    DuplicateKey(String),
    #[error("key {key:?} must be one of {}", .known.join(", "))]
    UnknownKey { key: String, known: Vec<&'static str> },
    #[error("{0:?} must be a size such as 512M, 1.5G or 2T")]
    Size(String),
    #[error("minmem ({min_mib}) must not exceed maxmem ({max_mib})")]
    MemoryRange { min_mib: u64, max_mib: u64 },
    #[error(
        "hypervisor {name:?} must be one of {}",
        HypervisorKind::ALL.map(HypervisorKind::as_str).join(", ")
    )]
    UnknownHypervisor { name: String },
    #[error("{0:?} must be a disk template, such as plain, drbd or file")]
    UnknownTemplate(String),
    #[error("{0:?}: number the devices from 0, without gaps or repeats")]
    DeviceIndex(String),
    #[error("a diskless instance has no disks; use -t")]
    Diskless,
    #[error("each disk needs a size")]
    NoDiskSize,
    #[error(transparent)]
    Parameter(#[from] ParamError),
    #[error(transparent)]
    Nic(#[from] NicError),
    #[error(transparent)]
    Disk(#[from] DiskError),
}

pub(crate) fn apply(args: &ImportArgs, machine: &mut Machine) -> Result<(), ConvertError> {
    let usage = |option| move |problem: OptionError| ConvertError::usage(option, problem);
    if let Some(os) = args.os_type.as_ref().filter(|os| **os != machine.os) {
        machine.os.clone_from(os);
        machine.os_params.clear();
    }
    if let Some(text) = &args.os_parameters {
        machine.os_params.extend(parse_key_values(text).map_err(usage("--os-parameters"))?);
    }
    if let Some(text) = &args.backend_parameters {
        apply_backend(text, &mut machine.backend).map_err(usage("--backend-parameters"))?;
    }
    if let Some(text) = &args.hypervisor_parameters {
        apply_hypervisor(text, machine).map_err(usage("--hypervisor-parameters"))?;
    }
    if !args.tags.is_empty() {
        check_tags(&args.tags).map_err(|error| ConvertError::usage("--tags", error))?;
        machine.tags.clone_from(&args.tags);
    }
    if args.no_nics || !args.net.is_empty() {
        machine.nics = parse_nics(&args.net).map_err(usage("--net"))?;
    }
    if let Some(name) = &args.disk_template {
        machine.template = Some(parse_template(name).map_err(usage("--disk-template"))?);
    }
    let is_diskless = machine.template.as_deref() == Some("diskless");
    if is_diskless && !args.disk.is_empty() {
        return Err(ConvertError::usage("--disk", OptionError::Diskless));
    }
    if is_diskless || !args.disk.is_empty() {
        machine.disks = parse_disks(&args.disk).map_err(usage("--disk"))?;
        // New disks must not have the serial numbers of those that they replace.
        machine.stored.retain(|key, _| !key.starts_with("disk"));
    }
    Ok(())
}

/// Parses `a=1,b,no_c`. A backslash escapes a comma.
fn parse_key_values(text: &str) -> Result<Section, OptionError> {
    let mut pairs = Section::new();
    // NUL is a safe placeholder, because command-line arguments cannot contain it.
    for item in text.replace("\\,", "\0").split(',').filter(|item| !item.is_empty()) {
        let flag = item.strip_prefix("no_").map_or((item, "True"), |key| (key, "False"));
        let (key, value) = item.split_once('=').unwrap_or(flag);
        if pairs.insert(key.to_owned(), value.replace('\0', ",")).is_some() {
            return Err(OptionError::DuplicateKey(key.to_owned()));
        }
    }
    Ok(pairs)
}

fn parse_size(text: &str) -> Result<MiB, OptionError> {
    let lower = text.to_ascii_lowercase();
    let (number, unit) = lower.split_at(lower.find(char::is_alphabetic).unwrap_or(lower.len()));
    let factor = match unit {
        "" | "m" | "mb" | "mib" => 1.0,
        "g" | "gb" | "gib" => 1024.0,
        "t" | "tb" | "tib" => 1024.0 * 1024.0,
        _ => 0.0,
    };
    match number.trim().parse::<f64>().map(|number| number * factor) {
        // Round up to a multiple of 4 MiB, as all other commands do.
        Ok(mib) if mib > 0.0 && mib < 1e12 => Ok(MiB((mib.ceil() as u64).next_multiple_of(4))),
        _ => Err(OptionError::Size(text.to_owned())),
    }
}

fn apply_backend(text: &str, backend: &mut Section) -> Result<(), OptionError> {
    let mut pairs = parse_key_values(text)?;
    if let Some(memory) = pairs.remove("memory") {
        for name in ["minmem", "maxmem"] {
            pairs.entry(name.to_owned()).or_insert_with(|| memory.clone());
        }
    }
    let has_minimum = pairs.contains_key("minmem");
    for (name, value) in pairs {
        if explicit_value(&value).is_none() {
            backend.remove(&name);
            continue;
        }
        let value = if name.ends_with("mem") { parse_size(&value)?.0.to_string() } else { value };
        BackendOverrides::default().set(&name, &value)?;
        backend.insert(name, value);
    }
    let mib = |name| backend.get(name)?.parse::<u64>().ok();
    if let Some((min, max)) = mib("minmem").zip(mib("maxmem")).filter(|(min, max)| min > max) {
        if has_minimum {
            return Err(OptionError::MemoryRange { min_mib: min, max_mib: max });
        }
        backend.insert("minmem".to_owned(), max.to_string());
    }
    Ok(())
}

fn apply_hypervisor(text: &str, machine: &mut Machine) -> Result<(), OptionError> {
    let (name, pairs) = text.split_once(':').unwrap_or((text, ""));
    let Some(kind) = HypervisorKind::from_name(name) else {
        return Err(OptionError::UnknownHypervisor { name: name.to_owned() });
    };
    if machine.hypervisor.replace(name.to_owned()).as_deref() != Some(name) {
        machine.hv_params.clear();
        machine.hv_defaults.clear();
    }
    for (name, value) in parse_key_values(pairs)? {
        HvOverrides::none(kind).set(&name, &value)?;
        machine.hv_defaults.remove(&name);
        machine.hv_params.insert(name, value);
    }
    Ok(())
}

fn parse_template(name: &str) -> Result<String, OptionError> {
    match DiskTemplate::from_name(name) {
        Some(template) => Ok(template.rules().ganeti_name.to_owned()),
        None => Err(OptionError::UnknownTemplate(name.to_owned())),
    }
}

/// Parses options of the form `N:KEY=VALUE,...` and sorts them by N.
fn parse_devices(options: &[String], keys: &[&'static str]) -> Result<Vec<Section>, OptionError> {
    let mut devices = vec![None; options.len()];
    for text in options {
        let (index, pairs) = text.split_once(':').unwrap_or((text, ""));
        let slot = index.parse().ok().and_then(|index: usize| devices.get_mut(index));
        let Some(slot @ None) = slot else {
            return Err(OptionError::DeviceIndex(text.clone()));
        };
        let pairs = parse_key_values(pairs)?;
        if let Some(key) = pairs.keys().find(|key| !keys.contains(&key.as_str())) {
            return Err(OptionError::UnknownKey { key: key.clone(), known: keys.to_vec() });
        }
        *slot = Some(pairs);
    }
    Ok(devices.into_iter().flatten().collect())
}

fn parse_nics(options: &[String]) -> Result<Vec<Section>, OptionError> {
    let mut nics = parse_devices(options, &NIC_FIELDS.map(|(key, _)| key))?;
    for nic in &mut nics {
        // A `config.ini` cannot say `ip6=none`, so that stays and is refused.
        nic.retain(|key, value| key == "ip" || key == "ip6" || explicit_value(value).is_some());
        check_nic(nic)?;
    }
    Ok(nics)
}

fn parse_disks(options: &[String]) -> Result<Vec<Disk>, OptionError> {
    let disk = |mut pairs: Section| -> Result<Disk, OptionError> {
        let capacity_bytes = parse_size(pairs.get("size").ok_or(OptionError::NoDiskSize)?)?.bytes();
        let name = pairs.remove("name");
        let mode = pairs.remove("mode");
        let disk = Disk { name, mode, capacity_bytes, ..Disk::default() };
        disk.check()?;
        Ok(disk)
    };
    parse_devices(options, &["size", "name", "mode"])?.into_iter().map(disk).collect()
}
