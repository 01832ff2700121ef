//! Reads the `config.ini` of an export, which Gantry, Ganeti or an OVF conversion has written.

use std::collections::BTreeMap;

use gantry_model::config::description::{
    DESCRIPTION_VERSION, DiskDescription, InstanceDescription, NicDescription,
};
use gantry_model::config::exports::section::{
    BACKEND, EXPORT, HYPERVISOR, HYPERVISOR_DEFAULTS, INSTANCE, MACHINE, OS, SETTINGS,
};
use gantry_model::config::exports::{ExportConfig, ORIGINAL_NAME_KEY, OS_LABEL_KEY};
use gantry_model::config::machine::{
    Attachment, Board, Controller, DiskDevice, Identity, NicDevice, PciAddress,
};
use gantry_model::config::{DISKS_MAX, InstanceSettings, NICS_MAX};
use gantry_model::errors::Fault;
use gantry_model::opcodes::{
    DeviceOption, DeviceOptionError, DiskRequest, InstanceCreate, NicRequest,
};
use gantry_model::params::{BackendOverrides, DiskType, HypervisorKind, ParamValue, RawHvParams};
use gantry_model::units::MiB;
use serde::de::DeserializeOwned;
use serde_json::json;
use uuid::Uuid;

use crate::wrong_input;

/// Ganeti's default for `kvm_pci_reservations`.
const GANETI_FIRST_SLOT: u8 = 12;

/// The slots of the SCSI controller and the balloon in a Ganeti guest with SCSI disks.
pub(crate) const GANETI_SCSI_SLOTS: [(Controller, PciAddress); 2] =
    [(Controller::Scsi, PciAddress::Slot(3)), (Controller::Balloon, PciAddress::Slot(4))];

/// What a `config.ini` says besides the description of its instance.
#[derive(Default)]
pub(crate) struct ExportDetails {
    /// Whether the scripts of the OS have written the dumps.
    pub(crate) needs_scripts: bool,
    /// The length of each dump when it was written. Ganeti does not record it.
    pub(crate) written_bytes: BTreeMap<String, u64>,
    /// The name of the machine, if an OVF conversion has renamed the export.
    pub(crate) original_name: Option<String>,
    /// Whether the disks have QEMU's serial numbers, which the guest's links contain.
    pub(crate) needs_serials: bool,
    /// Lines for the job log.
    pub(crate) warnings: Vec<String>,
}

/// Reads a `config.ini`. Values that `requested` replaces are skipped, so they may be invalid.
pub(crate) fn read(
    config: &ExportConfig,
    requested: &InstanceCreate,
) -> Result<(InstanceDescription, ExportDetails), Fault> {
    let version = config.get(EXPORT, "version").unwrap_or_default();
    if version != "0" {
        return Err(invalid_value("version", version));
    }
    let is_raw = config.section(EXPORT).any(|(key, _)| key == OS_LABEL_KEY);
    let os = config.get(EXPORT, if is_raw { OS_LABEL_KEY } else { OS }).unwrap_or_default();
    let mut export = ExportDetails {
        needs_scripts: !is_raw && !os.is_empty(),
        original_name: config.get(MACHINE, ORIGINAL_NAME_KEY).map(str::to_owned),
        ..ExportDetails::default()
    };
    let tags = config.section(INSTANCE).filter(|(key, _)| *key == "tags");
    let mut description = InstanceDescription {
        version: DESCRIPTION_VERSION,
        name: read_value(config, "name")?.ok_or_else(|| invalid_value("name", ""))?,
        uuid: config.instance_uuid(),
        tags: tags.flat_map(|(_, tags)| tags.split_whitespace()).map(str::to_owned).collect(),
        settings: read_settings(config, &mut export.warnings),
        os: os.to_owned(),
        osparams: config.sections.get(OS).cloned().unwrap_or_default(),
        osparams_private: config.private.clone(),
        hypervisor: read_value(config, HYPERVISOR)?,
        hvparams: read_hvparams(config, HYPERVISOR),
        default_hvparams: read_hvparams(config, HYPERVISOR_DEFAULTS),
        beparams: read_beparams(config, &requested.beparams)?,
        disk_template: None,
        disks: read_disks(config, &mut export.written_bytes)?,
        nics: if requested.no_nics { Vec::new() } else { read_nics(config)? },
        identity: read_identity(config)?,
        board: read_json(config, "board")?,
    };
    // A converted OVF package names no source node.
    let is_from_ganeti =
        config.get(EXPORT, "source").is_some() && !config.sections.contains_key(MACHINE);
    if is_from_ganeti && description.hypervisor == Some(HypervisorKind::Kvm) {
        add_ganeti_machine(config, &mut description, &mut export);
    }
    Ok((description, export))
}

fn invalid_value(key: &str, value: &str) -> Fault {
    let problem =
        if value.is_empty() { "is missing".to_owned() } else { format!("cannot be {value:?}") };
    wrong_input(format!("config.ini of the export: {key} {problem}"))
}

/// Parses a value of the `instance` section like a string field of an opcode.
fn read_value<T: DeserializeOwned>(config: &ExportConfig, key: &str) -> Result<Option<T>, Fault> {
    let read = |text| T::deserialize(json!(text)).map_err(|_| invalid_value(key, text));
    config.get(INSTANCE, key).map(read).transpose()
}

/// Passes the options of a device, such as `nic0`, to `set`.
fn read_options(
    config: &ExportConfig,
    device: &str,
    options: &[DeviceOption],
    mut set: impl FnMut(&str, &str) -> Result<(), DeviceOptionError>,
) -> Result<(), Fault> {
    for option in options {
        let key = format!("{device}_{}", option.key);
        if let Some(text) = config.get(INSTANCE, &key) {
            set(option.key, text).map_err(|_| invalid_value(&key, text))?;
        }
    }
    Ok(())
}

fn read_number(config: &ExportConfig, key: &str) -> Result<Option<u64>, Fault> {
    config
        .get(INSTANCE, key)
        .map(|text| text.parse().map_err(|_| invalid_value(key, text)))
        .transpose()
}

fn invalid_key(key: &str, problem: impl std::fmt::Display) -> Fault {
    wrong_input(format!("config.ini of the export: {key} in [{MACHINE}] is not valid: {problem}"))
}

fn read_json<T: DeserializeOwned>(config: &ExportConfig, key: &str) -> Result<Option<T>, Fault> {
    let parse = |text| serde_json::from_str(text).map_err(|error| invalid_key(key, error));
    config.get(MACHINE, key).map(parse).transpose()
}

fn read_uuid(config: &ExportConfig, key: &str) -> Result<Option<Uuid>, Fault> {
    let parse = |text| Uuid::parse_str(text).map_err(|error| invalid_key(key, error));
    config.get(MACHINE, key).map(parse).transpose()
}

/// Reads the identity of the exported machine, without a generation id. `None` if it has none.
fn read_identity(config: &ExportConfig) -> Result<Option<Identity>, Fault> {
    let Some(uuid) = read_uuid(config, "uuid")? else { return Ok(None) };
    let cloud_init_id = read_uuid(config, "cloud_init_id")?.filter(|id| *id != uuid);
    Ok(Some(Identity { uuid: Some(uuid), cloud_init_id, generation: None }))
}

fn read_settings(config: &ExportConfig, warnings: &mut Vec<String>) -> InstanceSettings {
    let mut settings = InstanceSettings::default();
    for (name, text) in config.section(SETTINGS) {
        if let Err(error) = settings.set(name, text) {
            warnings.push(format!(" - WARNING: Setting {name:?} is left out: {error}"));
        }
    }
    settings
}

fn read_hvparams(config: &ExportConfig, section: &str) -> RawHvParams {
    let mut params = RawHvParams::default();
    // Ganeti writes Python's `None` for a parameter without a value.
    for (name, text) in config.section(section).filter(|(_, text)| *text != "None") {
        params.insert(name.clone(), ParamValue::Text(text.as_str().into()));
    }
    params
}

fn read_beparams(
    config: &ExportConfig,
    requested: &BackendOverrides,
) -> Result<BackendOverrides, Fault> {
    let mut params = BackendOverrides::default();
    let overridden = requested.rows();
    for name in BackendOverrides::names().filter(|name| !overridden.contains_key(name)) {
        let legacy = || config.get(INSTANCE, "memory").filter(|_| name.ends_with("mem"));
        if let Some(text) = config.get(BACKEND, name).or(config.get(INSTANCE, name)).or_else(legacy)
        {
            params.set(name, text).map_err(|_| invalid_value(name, text))?;
        }
    }
    Ok(params)
}

fn read_nics(config: &ExportConfig) -> Result<Vec<NicDescription>, Fault> {
    let mut nics = Vec::new();
    for index in 0..NICS_MAX {
        let mut request = NicRequest::default();
        read_options(config, &format!("nic{index}"), NicRequest::OPTIONS, |key, text| {
            request.set_option(key, text)
        })?;
        if request.mac.is_none() {
            break;
        }
        nics.push(NicDescription { request, device: read_json(config, &format!("nic{index}"))? });
    }
    Ok(nics)
}

fn read_disks(
    config: &ExportConfig,
    written_bytes: &mut BTreeMap<String, u64>,
) -> Result<Vec<DiskDescription>, Fault> {
    let required = |key: &str| read_number(config, key)?.ok_or_else(|| invalid_value(key, ""));
    let n_disks = required("disk_count")?;
    if n_disks > DISKS_MAX.into() {
        return Err(invalid_value("disk_count", &n_disks.to_string()));
    }
    let mut disks = Vec::new();
    for index in 0..n_disks {
        let key = |name: &str| format!("disk{index}_{name}");
        let ext_params = config.section(INSTANCE).filter_map(|(name, value)| {
            Some((name.strip_prefix(&key("ext_"))?.to_owned(), value.clone()))
        });
        let mut request = DiskRequest {
            size: MiB(required(&key("size"))?),

            mode: read_value(config, &key("mode"))?.unwrap_or_default(),
            ext_params: ext_params.collect(),
            ..DiskRequest::default()
        };
        read_options(config, &format!("disk{index}"), DiskRequest::OPTIONS, |key, text| {
            request.set_option(key, text)
        })?;
        let dump: String =
            read_value(config, &key("dump"))?.ok_or_else(|| invalid_value(&key("dump"), ""))?;
        if let Some(bytes) = read_number(config, &key("dump_bytes"))? {
            written_bytes.insert(dump.clone(), bytes);
        }
        let device = read_json(config, &format!("disk{index}"))?;
        disks.push(DiskDescription { request, dump, stable_id: None, device });
    }
    Ok(disks)
}

/// At each start, Ganeti gives consecutive slots to the virtio disks and then to the NICs.
fn add_ganeti_machine(
    config: &ExportConfig,
    description: &mut InstanceDescription,
    export: &mut ExportDetails,
) {
    let first_slot =
        config.get(HYPERVISOR, "kvm_pci_reservations").and_then(|text| text.parse().ok());
    let mut slots = (first_slot.unwrap_or(GANETI_FIRST_SLOT)..=u8::MAX).map(PciAddress::Slot);
    let disk_type = config.get(HYPERVISOR, "disk_type").and_then(DiskType::from_name);
    let is_virtio = disk_type.is_none_or(|kind| kind == DiskType::Paravirtual);
    for (position, disk) in (0..).zip(&mut description.disks) {
        let pci = if is_virtio { slots.next() } else { None };
        let attachment = Attachment { position, pci, boots: false };
        disk.device = Some(DiskDevice { attachment, ..DiskDevice::default() });
    }
    for ((position, nic), slot) in (0..).zip(&mut description.nics).zip(slots) {
        let attachment = Attachment { position, pci: Some(slot), boots: false };
        nic.device = Some(NicDevice { attachment, ..NicDevice::default() });
    }
    if disk_type == Some(DiskType::Ide) {
        export.needs_serials = true;
    } else if !is_virtio {
        description.board =
            Some(Board { controllers: GANETI_SCSI_SLOTS.into(), ..Board::default() });
    }
    // Without a model, Ganeti's guests have QEMU's default, and ours the level of their group.
    if config.get(HYPERVISOR, "cpu_type").is_none() {
        description.hvparams.insert("cpu_type".to_owned(), ParamValue::Text("qemu64".into()));
    }
}
