//! Lets the options of an import override the package.

use gantry_model::exports::Section;
use gantry_model::objects::DiskTemplate;
use gantry_model::params::{BackendOverrides, HvOverrides, HypervisorKind};
use gantry_model::tags::check_tags;
use gantry_model::units::MiB;

use crate::args::ImportArgs;
use crate::error::OvfError;
use crate::machine::{Disk, Machine, NIC_FIELDS, check_nic, given};

pub(crate) fn apply(args: &ImportArgs, machine: &mut Machine) -> Result<(), OvfError> {
    let usage = |option| move |problem| OvfError::Usage { option, problem };
    if let Some(os) = args.os_type.as_ref().filter(|os| **os != machine.os) {
        machine.os.clone_from(os);
        machine.os_params.clear();
    }
    if let Some(text) = &args.os_parameters {
        machine.os_params.extend(key_values(text).map_err(usage("--os-parameters"))?);
    }
    if let Some(text) = &args.backend_parameters {
        backend(text, &mut machine.backend).map_err(usage("--backend-parameters"))?;
    }
    if let Some(text) = &args.hypervisor_parameters {
        hypervisor(text, machine).map_err(usage("--hypervisor-parameters"))?;
    }
    if !args.tags.is_empty() {
        check_tags(&args.tags).map_err(|error| usage("--tags")(error.to_string()))?;
        machine.tags.clone_from(&args.tags);
    }
    if args.no_nics || !args.net.is_empty() {
        machine.nics = nics(&args.net).map_err(usage("--net"))?;
    }
    if let Some(name) = &args.disk_template {
        machine.template = Some(template(name).map_err(usage("--disk-template"))?);
    }
    let is_diskless = machine.template.as_deref() == Some("diskless");
    if is_diskless && !args.disk.is_empty() {
        return Err(usage("--disk")("a diskless instance has no disks; use -t".to_owned()));
    }
    if is_diskless || !args.disk.is_empty() {
        machine.disks = disks(&args.disk).map_err(usage("--disk"))?;
    }
    Ok(())
}

/// Reads `a=1,b,no_c`. A backslash protects a comma.
fn key_values(text: &str) -> Result<Section, String> {
    let mut pairs = Section::new();
    // No argument of a program contains a NUL.
    for item in text.replace("\\,", "\0").split(',').filter(|item| !item.is_empty()) {
        let flag = item.strip_prefix("no_").map_or((item, "True"), |key| (key, "False"));
        let (key, value) = item.split_once('=').unwrap_or(flag);
        if pairs.insert(key.to_owned(), value.replace('\0', ",")).is_some() {
            return Err(format!("{key:?} is given twice"));
        }
    }
    Ok(pairs)
}

fn size(text: &str) -> Result<MiB, String> {
    let lower = text.to_ascii_lowercase();
    let (number, unit) = lower.split_at(lower.find(char::is_alphabetic).unwrap_or(lower.len()));
    let factor = match unit {
        "" | "m" | "mb" | "mib" => 1.0,
        "g" | "gb" | "gib" => 1024.0,
        "t" | "tb" | "tib" => 1024.0 * 1024.0,
        _ => 0.0,
    };
    match number.trim().parse::<f64>().map(|number| number * factor) {
        // Whole 4 MiB, like the sizes of all other commands.
        Ok(mib) if mib > 0.0 && mib < 1e12 => Ok(MiB((mib.ceil() as u64).next_multiple_of(4))),
        _ => Err(format!("{text:?} must be a size such as 512M, 1.5G or 2T")),
    }
}

fn backend(text: &str, backend: &mut Section) -> Result<(), String> {
    let mut pairs = key_values(text)?;
    if let Some(memory) = pairs.remove("memory") {
        for name in ["minmem", "maxmem"] {
            pairs.entry(name.to_owned()).or_insert_with(|| memory.clone());
        }
    }
    let has_minimum = pairs.contains_key("minmem");
    for (name, value) in pairs {
        if given(&value).is_none() {
            backend.remove(&name);
            continue;
        }
        let value = if name.ends_with("mem") { size(&value)?.0.to_string() } else { value };
        BackendOverrides::default().set(&name, &value).map_err(|error| error.to_string())?;
        backend.insert(name, value);
    }
    let mib = |name| backend.get(name)?.parse::<u64>().ok();
    if let Some((min, max)) = mib("minmem").zip(mib("maxmem")).filter(|(min, max)| min > max) {
        if has_minimum {
            return Err(format!("minmem ({min}) must not exceed maxmem ({max})"));
        }
        backend.insert("minmem".to_owned(), max.to_string());
    }
    Ok(())
}

fn hypervisor(text: &str, machine: &mut Machine) -> Result<(), String> {
    let (name, pairs) = text.split_once(':').unwrap_or((text, ""));
    let kind = HypervisorKind::from_word(name).ok_or_else(|| {
        let all = HypervisorKind::ALL.map(HypervisorKind::as_str);
        format!("hypervisor {name:?} must be one of {}", all.join(", "))
    })?;
    if machine.hypervisor.replace(name.to_owned()).as_deref() != Some(name) {
        machine.hv_params.clear();
        machine.hv_defaults.clear();
    }
    for (name, value) in key_values(pairs)? {
        HvOverrides::none(kind).set(&name, &value).map_err(|error| error.to_string())?;
        machine.hv_defaults.remove(&name);
        machine.hv_params.insert(name, value);
    }
    Ok(())
}

fn template(name: &str) -> Result<String, String> {
    match DiskTemplate::from_word(name) {
        Some(template) => Ok(template.rules().in_ganeti.to_owned()),
        None => Err(format!("{name:?} must be a disk template, such as plain, drbd or file")),
    }
}

/// Reads options of the form `N:KEY=VALUE,...`, and sorts them by N.
fn devices(options: &[String], keys: &[&str]) -> Result<Vec<Section>, String> {
    let mut devices = vec![None; options.len()];
    for text in options {
        let (index, pairs) = text.split_once(':').unwrap_or((text, ""));
        let slot = index.parse().ok().and_then(|index: usize| devices.get_mut(index));
        let Some(slot @ None) = slot else {
            return Err(format!("{text:?}: number the devices from 0, without gaps or repeats"));
        };
        let pairs = key_values(pairs)?;
        if let Some(key) = pairs.keys().find(|key| !keys.contains(&key.as_str())) {
            return Err(format!("key {key:?} must be one of {}", keys.join(", ")));
        }
        *slot = Some(pairs);
    }
    Ok(devices.into_iter().flatten().collect())
}

fn nics(options: &[String]) -> Result<Vec<Section>, String> {
    let mut nics = devices(options, &NIC_FIELDS.map(|(key, _)| key))?;
    for nic in &mut nics {
        nic.retain(|key, value| key == "ip" || given(value).is_some());
        check_nic(nic)?;
    }
    Ok(nics)
}

fn disks(options: &[String]) -> Result<Vec<Disk>, String> {
    let disk = |mut pairs: Section| {
        let capacity_bytes = size(pairs.get("size").ok_or("each disk needs a size")?)?.bytes();
        let (name, mode) = (pairs.remove("name"), pairs.remove("mode"));
        let disk = Disk { name, mode, capacity_bytes, image: None };
        disk.check().map(|()| disk)
    };
    devices(options, &["size", "name", "mode"])?.into_iter().map(disk).collect()
}
