//! Converts between a machine and the `config.ini` of an export.

use gantry_model::config::exports::section::{
    BACKEND, EXPORT, HYPERVISOR, HYPERVISOR_DEFAULTS, INSTANCE, MACHINE, OS, SETTINGS,
};
use gantry_model::config::exports::{ExportConfig, OS_LABEL_KEY, RAW_OS, Section};
use gantry_model::config::{DISKS_MAX, NICS_MAX};
use gantry_model::params::BackendOverrides;
use gantry_model::units::MiB;

use crate::machine::{Disk, Image, Machine, NIC_FIELDS, explicit_value};

pub(crate) const FILE: &str = "config.ini";

/// Why a `config.ini` does not describe a machine.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error("[export] must have version = 0; name the config.ini of an export")]
    Version,
    #[error("disk_count must be at most {DISKS_MAX}")]
    TooManyDisks,
    #[error("{key} {text:?} must be a number")]
    NotANumber { key: String, text: String },
    #[error("{key} is missing; export the instance again")]
    Missing { key: String },
}

pub(crate) fn has_whole_disks(config: &ExportConfig) -> bool {
    config.section(EXPORT).any(|(key, _)| key == OS_LABEL_KEY)
}

pub(crate) fn dump_name(index: usize) -> String {
    format!("disk{index}.raw")
}

/// Builds the `config.ini`. The dumps must be raw and as long as the capacities of their disks.
pub(crate) fn write(machine: &Machine) -> ExportConfig {
    let mut config = ExportConfig::default();
    for (name, section) in [
        (HYPERVISOR, &machine.hv_params),
        (HYPERVISOR_DEFAULTS, &machine.hv_defaults),
        (BACKEND, &machine.backend),
        (OS, &machine.os_params),
    ] {
        config.sections.insert(name.to_owned(), section.clone());
    }
    for (name, section) in [(SETTINGS, &machine.settings), (MACHINE, &machine.stored)] {
        if !section.is_empty() {
            config.sections.insert(name.to_owned(), section.clone());
        }
    }
    config.set(EXPORT, "version", "0");
    config.set(EXPORT, "compression", "none");
    config.set(EXPORT, OS, RAW_OS);
    config.set(EXPORT, OS_LABEL_KEY, machine.os.as_str());
    let mut set = |key: &str, value: &str| config.set(INSTANCE, key, value);
    set("name", &machine.name);
    set("tags", &machine.tags.join(" "));
    if let Some(name) = &machine.hypervisor {
        set(HYPERVISOR, name);
    }
    if let Some(name) = &machine.template {
        set("disk_template", name);
    }
    set("nic_count", &machine.nics.len().to_string());
    for (index, nic) in machine.nics.iter().enumerate() {
        for (key, _) in NIC_FIELDS {
            let unset = if key == "mac" { "auto" } else { "None" };
            set(&format!("nic{index}_{key}"), nic.get(key).map_or(unset, String::as_str));
        }
    }
    set("disk_count", &machine.disks.len().to_string());
    for (index, disk) in machine.disks.iter().enumerate() {
        let mut set = |key: &str, value: &str| set(&format!("disk{index}_{key}"), value);
        set("ivname", &format!("disk/{index}"));
        set("dump", &dump_name(index));
        set("dump_bytes", &disk.capacity_bytes.to_string());
        set("size", &MiB::from_bytes_floor(disk.capacity_bytes).0.to_string());
        set("name", disk.name.as_deref().unwrap_or("None"));
        set("mode", disk.mode.as_deref().unwrap_or("rw"));
    }
    config
}

/// Reads a machine from a `config.ini`. Each disk's image refers to its dump.
pub(crate) fn read(config: &ExportConfig) -> Result<Machine, ConfigError> {
    if config.get(EXPORT, "version") != Some("0") {
        return Err(ConfigError::Version);
    }
    let text = |key: &str| config.get(INSTANCE, key).and_then(explicit_value);
    let section = |name: &str| config.sections.get(name).cloned().unwrap_or_default();
    let mut os_params = section(OS);
    os_params.retain(|name, _| config.private.reveal(name).is_none());
    let backend = BackendOverrides::names().filter_map(|name| {
        let keys = [name, if name.ends_with("mem") { "memory" } else { name }];
        let find = |key| config.get(BACKEND, key).or(config.get(INSTANCE, key));
        Some((name.to_owned(), explicit_value(keys.into_iter().find_map(find)?)?))
    });
    let nic = |index| -> Option<Section> {
        config.get(INSTANCE, &format!("nic{index}_mac"))?;
        let field = |(key, _): (&str, _)| Some((key.into(), text(&format!("nic{index}_{key}"))?));
        Some(NIC_FIELDS.into_iter().filter_map(field).collect())
    };
    let n_disks = read_number(config, "disk_count")?.unwrap_or(0);
    if n_disks > DISKS_MAX.into() {
        return Err(ConfigError::TooManyDisks);
    }
    let os = config.get(EXPORT, if has_whole_disks(config) { OS_LABEL_KEY } else { OS });
    Ok(Machine {
        name: text("name").unwrap_or_default(),
        os: os.unwrap_or_default().to_owned(),
        os_params,
        hypervisor: text(HYPERVISOR),
        hv_params: section(HYPERVISOR),
        hv_defaults: section(HYPERVISOR_DEFAULTS),
        backend: backend.collect(),
        settings: section(SETTINGS),
        stored: section(MACHINE),
        template: text("disk_template"),
        tags: text("tags").unwrap_or_default().split_whitespace().map(str::to_owned).collect(),
        nics: (0..NICS_MAX).map_while(nic).collect(),
        disks: (0..n_disks).map(|index| read_disk(config, index)).collect::<Result<_, _>>()?,
        ..Machine::default()
    })
}

fn read_number(config: &ExportConfig, key: &str) -> Result<Option<u64>, ConfigError> {
    let Some(text) = config.get(INSTANCE, key) else { return Ok(None) };
    match text.parse() {
        Ok(number) => Ok(Some(number)),
        Err(_) => Err(ConfigError::NotANumber { key: key.to_owned(), text: text.to_owned() }),
    }
}

fn read_disk(config: &ExportConfig, index: u64) -> Result<Disk, ConfigError> {
    let key = |name: &str| format!("disk{index}_{name}");
    let text = |name: &str| config.get(INSTANCE, &key(name)).map(str::to_owned);
    let missing = |name: &str| ConfigError::Missing { key: key(name) };
    let size = read_number(config, &key("size"))?.ok_or_else(|| missing("size"))?;
    let image = Image {
        file: text("dump").ok_or_else(|| missing("dump"))?,
        file_bytes: read_number(config, &key("dump_bytes"))?,
        ..Image::default()
    };
    let capacity_bytes = MiB(size).bytes();
    Ok(Disk {
        name: text("name"),
        mode: text("mode"),
        capacity_bytes,
        image: Some(image),
        ..Disk::default()
    })
}
