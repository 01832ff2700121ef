//! Converts an instance to the `config.ini` of an export, and back.
//!
//! Ganeti rejects parameters that it does not know. Hypervisor parameters that have their default
//! values therefore go into a section that Ganeti ignores. That usually covers the parameters that
//! only Gantry has.

use gantry_engine::state::ClusterState;
use gantry_model::config::disks::{DiskKind, PROVIDER};
use gantry_model::config::exports::section::{
    BACKEND, EXPORT, HYPERVISOR, HYPERVISOR_DEFAULTS, INSTANCE, OS, SETTINGS,
};
use gantry_model::config::exports::{
    ExportConfig, FoundExport, INSTANCE_UUID_KEY, OS_LABEL_KEY, RAW_OS,
};
use gantry_model::config::firewall::{AntiSpoof, RuleSetList};
use gantry_model::config::images::image_name_of;
use gantry_model::config::{
    Cluster, DISKS_MAX, DiskMode, DiskTemplate, Instance, NICS_MAX, OrDefault, OrNone,
};
use gantry_model::errors::Fault;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{
    CreateMode, DiskRequest, InstanceCreate, IpChoice, NicRequest, PARAMETER_DEFAULT,
};
use gantry_model::params::{
    BackendOverrides, CLUSTER_ONLY_PARAMS, HvOverrides, HypervisorKind, ParameterSet as _,
    RawHvParams,
};
use gantry_model::units::{MiB, Timestamp};
use serde::de::DeserializeOwned;
use serde_json::json;
use std::collections::BTreeMap;

use crate::instance::create::inheritance::machine::{add_machine, is_ganeti_kvm_guest};
use crate::instance::create::inheritance::untrusted;
use crate::steps::{firmware, guest};
use crate::{format_names, wrong_input};

fn format_or_none(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "None".to_owned(), |value| value.to_string())
}

/// What to export. The fields mean the same as in `OP_BACKUP_EXPORT`.
#[derive(Clone, Copy)]
pub(crate) struct ExportOptions {
    pub(crate) raw: bool,
    pub(crate) include_private: bool,
}

pub(crate) fn build_config(
    contents: ExportOptions,
    state: &ClusterState,
    instance: &Instance,
    now: Timestamp,
) -> Result<ExportConfig, Fault> {
    let cluster = guest::cluster(state)?;
    let mut config = ExportConfig::default();
    config.set(EXPORT, "version", 0);
    config.set(EXPORT, "timestamp", now.0 / 1_000_000);
    config.set(EXPORT, "id", now.0);
    config.set(EXPORT, "source", instance.primary);
    config.set(EXPORT, INSTANCE_UUID_KEY, instance.uuid);
    config.set(EXPORT, "compression", "none");
    config.set(EXPORT, OS, RAW_OS);
    let is_raw = contents.raw || instance.os.is_empty() || image_name_of(&instance.os).is_some();
    config.set(EXPORT, if is_raw { OS_LABEL_KEY } else { OS }, &instance.os);
    let beparams = instance.beparams.apply_to(&cluster.beparams);
    config.set(INSTANCE, "name", &instance.name);
    config.set(INSTANCE, "disk_template", instance.disk_template.rules().ganeti_name);
    config.set(INSTANCE, "hypervisor", instance.hypervisor());
    config.set(INSTANCE, "tags", instance.tags.join(" "));
    config.set(INSTANCE, "maxmem", beparams.maxmem);
    config.set(INSTANCE, "minmem", beparams.minmem);
    config.set(INSTANCE, "memory", beparams.maxmem);
    config.set(INSTANCE, "vcpus", beparams.vcpus);
    for (name, value) in beparams.rows() {
        config.set(BACKEND, name, value);
    }
    for (name, value) in instance.settings.rows() {
        config.set(SETTINGS, name, value);
    }
    let hvparams = cluster.hvparams_of(instance);
    for spec in instance
        .hypervisor()
        .specs()
        .iter()
        .filter(|spec| !CLUSTER_ONLY_PARAMS.contains(&spec.name))
    {
        let Some(value) = hvparams.get(spec.name) else { continue };
        let is_unchanged = value == spec.default && instance.hvparams.get(spec.name).is_none();
        config.set(
            if is_unchanged { HYPERVISOR_DEFAULTS } else { HYPERVISOR },
            spec.name,
            value.to_text(),
        );
        // With Ganeti's default, the guest would boot a kernel of the node.
        if (instance.hypervisor(), spec.name) == (HypervisorKind::Kvm, "kernel_path") {
            config.set(HYPERVISOR, spec.name, value.to_text());
        }
    }
    for (name, value) in cluster.settings.os.effective_parameters(&instance.os, &instance.osparams)
    {
        // The cluster may have a public default for a private parameter.
        if !instance.osparams_private.contains(&name) {
            config.set(OS, name, value);
        }
    }
    if contents.include_private {
        config.private = instance.osparams_private.clone();
    }
    add_devices(&mut config, state, instance)?;
    add_machine(&mut config, instance, &hvparams);
    Ok(config)
}

fn add_devices(
    config: &mut ExportConfig,
    state: &ClusterState,
    instance: &Instance,
) -> Result<(), Fault> {
    let defaults = guest::defaults(state, instance.primary)?;
    config.set(INSTANCE, "nic_count", instance.nics.len());
    for (index, nic) in instance.nics.iter().enumerate() {
        let network = nic.network.and_then(|network| state.networks.get(&network));
        let params = defaults.nic_parameters(nic);
        for (key, value) in [
            ("mac", nic.mac.clone()),
            ("ip", format_or_none(nic.ip)),
            ("name", format_or_none(nic.name.as_ref())),
            // The network is given by name, because another cluster does not know its UUID.
            ("network", format_or_none(network.map(|network| &network.name))),
            ("mode", params.mode.to_string()),
            ("link", params.link),
            ("vlan", params.vlan),
        ] {
            config.set(INSTANCE, format!("nic{index}_{key}"), value);
        }
        if let Some(ip6) = nic.ip6 {
            config.set(INSTANCE, format!("nic{index}_ip6"), ip6.to_string());
        }
        if let Some(antispoof) = nic.firewall.antispoof {
            config.set(INSTANCE, format!("nic{index}_antispoof"), antispoof.to_string());
        }
        if !nic.firewall.rule_sets.is_empty() {
            let names = RuleSetList(nic.firewall.rule_sets.clone());
            config.set(INSTANCE, format!("nic{index}_firewall"), names.to_string());
        }
    }
    config.set(INSTANCE, "disk_count", instance.disks.len());
    for (index, disk) in instance.disks.iter().enumerate() {
        for (key, value) in [
            ("ivname", format!("disk/{index}")),
            ("dump", disk.uuid.to_string()),
            ("origin", disk.stable_id().to_string()),
            ("size", disk.size.0.to_string()),
            ("name", format_or_none(disk.name.as_ref())),
            ("mode", disk.mode.as_str().to_owned()),
        ] {
            config.set(INSTANCE, format!("disk{index}_{key}"), value);
        }
        for (key, value) in disk.location.provider_options() {
            config.set(INSTANCE, format!("disk{index}_ext_{key}"), value);
        }
    }
    Ok(())
}

/// An import opcode that was completed with the values of an export.
pub(crate) struct CompletedImport {
    /// `os_type` is only set if the OS is an image or its scripts restore the disks.
    pub(crate) op: InstanceCreate,
    pub(crate) os: String,
    pub(crate) old_name: String,
    /// For each disk of `op`: the dump file to restore, if any.
    pub(crate) dumps: Vec<Option<String>>,
    pub(crate) warnings: Vec<String>,
}

fn invalid_value(key: &str, value: &str) -> Fault {
    let problem =
        if value.is_empty() { "is missing".to_owned() } else { format!("cannot be {value:?}") };
    wrong_input(format!("config.ini of the export: {key} {problem}"))
}

/// Parses a value of the `instance` section like a string field of an opcode.
pub(crate) fn read_value<T: DeserializeOwned>(
    config: &ExportConfig,
    key: &str,
) -> Result<Option<T>, Fault> {
    let read = |text| T::deserialize(json!(text)).map_err(|_| invalid_value(key, text));
    config.get(INSTANCE, key).map(read).transpose()
}

/// Completes an import opcode with the values of an export. Values in the opcode take precedence.
pub(crate) fn complete_import(
    requested: &InstanceCreate,
    export: &FoundExport,
    cluster: &Cluster,
) -> Result<CompletedImport, Fault> {
    let config = &export.config;
    let version = config.get(EXPORT, "version").unwrap_or_default();
    if version != "0" {
        return Err(invalid_value("version", version));
    }
    let old_name: InstanceName =
        read_value(config, "name")?.ok_or_else(|| invalid_value("name", ""))?;
    let mut op = requested.clone();
    let mut warnings = Vec::new();
    let is_raw = config.section(EXPORT).any(|(key, _)| key == OS_LABEL_KEY);
    let os =
        config.get(EXPORT, if is_raw { OS_LABEL_KEY } else { OS }).unwrap_or_default().to_owned();
    let config = &if export.is_signed {
        config.clone()
    } else {
        untrusted::confine(export, requested, cluster, &os)?
    };
    if op.mode == CreateMode::Restore && !export.is_signed {
        warnings.push(
            " - WARNING: The backup is not signed with the present key. Unless it is older \
             than that key, a node may have forged it"
                .to_owned(),
        );
    }
    if let Some(other) = requested.os_type.as_ref().filter(|other| **other != os) {
        warnings.push(format!(" - WARNING: The instance keeps the OS of its export, not {other}"));
    }
    op.os_type =
        Some(os.clone()).filter(|os| (!is_raw && !os.is_empty()) || image_name_of(os).is_some());
    // The variant was accepted when the instance was installed.
    op.force_variant = true;
    if op.tags.is_empty() {
        let tags = config.section(INSTANCE).filter(|(key, _)| *key == "tags");
        op.tags = tags.flat_map(|(_, tags)| tags.split_whitespace()).map(str::to_owned).collect();
    }
    fill_hypervisor(&mut op, config, &cluster.hypervisor_defaults(&os), &mut warnings)?;
    fill_backend(&mut op, config, cluster)?;
    warnings.extend(crate::instance::settings::inherit(&mut op, config));
    fill_os(&mut op, config, &cluster.settings.os.effective_parameters(&os, &Default::default()));
    fill_nics(&mut op, config, cluster, old_name == requested.instance_name)?;
    if !export.is_signed {
        untrusted::check_routes(requested, &op.nics, cluster)?;
    }
    // The metadata NIC exposes the cluster's private defaults, so untrusted exports cannot add it.
    let is_trusted = op.instance_communication || export.is_signed;
    let is_trusted = is_trusted || requested.nics.iter().any(NicRequest::is_for_communication);
    if !is_trusted && op.nics.iter().any(NicRequest::is_for_communication) {
        op.nics.retain(|nic| !nic.is_for_communication());
        warnings.push(
            " - WARNING: The interface for the metadata service is left out; --communication yes \
             keeps it"
                .to_owned(),
        );
    }
    let mut dumps = fill_disks(&mut op, export, &mut warnings)?;
    firmware::add_missing_disks(&mut op, cluster);
    dumps.resize(op.disks.len(), None);
    Ok(CompletedImport { op, os, old_name: old_name.to_string(), dumps, warnings })
}

fn fill_hypervisor(
    op: &mut InstanceCreate,
    config: &ExportConfig,
    inherited: &gantry_model::params::HypervisorDefaults,
    warnings: &mut Vec<String>,
) -> Result<(), Fault> {
    let exported: Option<HypervisorKind> = read_value(config, HYPERVISOR)?;
    op.hypervisor = op.hypervisor.or(exported);
    let Some(kind) = exported.filter(|_| exported == op.hypervisor) else { return Ok(()) };
    let mut overrides = HvOverrides::none(kind);
    let mut unknown = Vec::new();
    let defaults = overrides.apply_to(inherited);
    for section in [HYPERVISOR_DEFAULTS, HYPERVISOR] {
        for (name, text) in config.section(section) {
            if CLUSTER_ONLY_PARAMS.contains(&name.as_str())
                || op.hvparams.names().any(|overridden| overridden == name)
            {
                continue;
            }
            let Some(default) = defaults.get(name) else {
                unknown.push(name);
                continue;
            };
            let is_implied = op.identify_defaults
                || config.section(HYPERVISOR_DEFAULTS).any(|entry| entry == (name, text));
            // Ganeti writes Python's `None` for a parameter without a value.
            if text != "None" && !(is_implied && default.to_text() == *text) {
                overrides.set(name, text).map_err(|error| {
                    wrong_input(format!("config.ini of the export: {error}; -H overrides it"))
                })?;
            }
        }
    }
    // Without a model, Ganeti's guests have QEMU's default, and ours the level of their group.
    if is_ganeti_kvm_guest(config) && config.get(HYPERVISOR, "cpu_type").is_none() {
        overrides.set("cpu_type", "qemu64").map_err(|error| guest::param_fault(&error))?;
    }
    op.hvparams.merge_into(&mut overrides).map_err(|error| guest::param_fault(&error))?;
    op.hvparams = RawHvParams::from(&overrides);
    warnings.extend(format_names(unknown).map(|names| {
        format!(" - WARNING: Hypervisor {kind} lacks these parameters of the export: {names}")
    }));
    Ok(())
}

fn fill_backend(
    op: &mut InstanceCreate,
    config: &ExportConfig,
    cluster: &Cluster,
) -> Result<(), Fault> {
    let overridden = op.beparams.rows();
    let defaults = cluster.beparams.rows();
    for name in BackendOverrides::names().filter(|name| !overridden.contains_key(name)) {
        let legacy = || config.get(INSTANCE, "memory").filter(|_| name.ends_with("mem"));
        let exported = config.get(BACKEND, name).or(config.get(INSTANCE, name)).or_else(legacy);
        let is_default =
            |text: &&str| defaults.iter().any(|default| (default.0, &*default.1) == (name, *text));
        if let Some(text) = exported.filter(|text| !(op.identify_defaults && is_default(text))) {
            op.beparams.set(name, text).map_err(|_| invalid_value(name, text))?;
        }
    }
    Ok(())
}

fn fill_os(
    op: &mut InstanceCreate,
    config: &ExportConfig,
    defaults: &gantry_model::config::exports::Section,
) {
    let hidden = op.osparams_private.names().chain(op.osparams_secret.names());
    let overridden: Vec<String> =
        hidden.map(str::to_owned).chain(op.osparams.keys().cloned()).collect();
    for (name, value) in config.section(OS).filter(|(name, _)| !overridden.contains(name)) {
        let is_default = op.identify_defaults && defaults.get(name) == Some(value);
        if !is_default && !config.private.contains(name) {
            op.osparams.insert(name.clone(), value.clone());
        }
    }
    let inherited =
        config.private.clone().filter(|name| !overridden.iter().any(|other| other == name));
    let private = op.osparams_private.merged_with(&inherited);
    op.osparams_private = private.without_value(PARAMETER_DEFAULT);
    op.osparams.retain(|_, value| value != PARAMETER_DEFAULT);
}

/// Adds the exported NICs to `op`. Values that `op` sets for a NIC take precedence.
fn fill_nics(
    op: &mut InstanceCreate,
    config: &ExportConfig,
    cluster: &Cluster,
    is_same_name: bool,
) -> Result<(), Fault> {
    if op.no_nics {
        return Ok(());
    }
    for index in 0..NICS_MAX {
        let key = |name: &str| format!("nic{index}_{name}");
        let Some(mac) = read_value::<String>(config, &key("mac"))? else { break };

        let ip = read_value(config, &key("ip"))?;
        let ip6 = read_value(config, &key("ip6"))?;
        let name = read_value(config, &key("name"))?;
        let network = read_value(config, &key("network"))?.map(|name| OrNone(Some(name)));
        let mut nic =
            NicRequest { mac: Some(mac), ip, ip6, name, network, ..NicRequest::default() };
        // An export may add protection, but must not turn off that of an address from a pool.
        nic.antispoof = read_value::<AntiSpoof>(config, &key("antispoof"))?
            .filter(|antispoof| *antispoof != AntiSpoof::Off);
        nic.firewall = read_value(config, &key("firewall"))?;
        // Nothing depends on this NIC's address, and the target cluster uses the same range.
        if nic.network.is_some() && nic.is_for_communication() {
            let local = cluster.settings.communication_network.clone();
            nic.network = local.map(|name| OrNone(Some(name))).or(nic.network);
            nic.ip = Some(IpChoice::Pool);
        }
        if nic.network.is_none() {
            let defaults = &cluster.nicparams;
            let keep_defaults = !op.identify_defaults;
            let mode = read_value(config, &key("mode"))?;
            nic.mode =
                mode.filter(|mode| keep_defaults || *mode != defaults.mode).map(OrDefault::Own);
            nic.link = read_value(config, &key("link"))?
                .filter(|link| keep_defaults || *link != defaults.link);
            // An empty VLAN must be kept if the cluster's default is not empty.
            let vlan: String = read_value(config, &key("vlan"))?.unwrap_or_default();
            nic.vlan = Some(vlan)
                .filter(|vlan| (keep_defaults && !vlan.is_empty()) || *vlan != defaults.vlan);
        }
        match op.nics.get_mut(index) {
            Some(requested) => *requested = merge_nic(nic, requested.clone(), is_same_name),
            None => op.nics.push(nic),
        }
    }
    Ok(())
}

/// Applies the keys of a `--net` option to the NIC of an export or of a clone's source.
pub(crate) fn merge_nic(
    mut exported: NicRequest,
    requested: NicRequest,
    is_same_name: bool,
) -> NicRequest {
    let antispoof = exported.antispoof;
    let firewall = exported.firewall.take();
    let is_other_network = requested.network != exported.network;
    let leaves_network = exported.network.is_some() && is_other_network;
    if requested.requested_network().is_some() && is_other_network {
        exported = NicRequest {
            mac: exported.mac,
            name: exported.name,
            ip: exported
                .ip
                .or(exported.ip6)
                .filter(|ip| *ip != IpChoice::None)
                .map(|_| IpChoice::Pool),
            ..NicRequest::default()
        };
    } else if leaves_network && (requested.link.is_some() || requested.network.is_some()) {
        exported = NicRequest { mac: exported.mac, name: exported.name, ..NicRequest::default() };
    }
    let ip = requested.ip.or(exported.ip);
    let ip6 = requested.ip6.or(exported.ip6.filter(|_| requested.ip != Some(IpChoice::None)));
    let has_address = [ip, ip6].into_iter().flatten().any(|choice| choice != IpChoice::None);
    let lacks_address = antispoof == Some(AntiSpoof::Ip) && !has_address;
    let antispoof = if lacks_address { Some(AntiSpoof::Mac) } else { antispoof };
    NicRequest {
        // As in Ganeti, `auto` keeps the exported MAC address if the instance keeps its name.
        mac: requested.mac.filter(|mac| mac != "auto" || !is_same_name).or(exported.mac),
        ip,
        ip6,
        name: requested.name.or(exported.name),
        network: requested.network.or(exported.network),
        mode: requested.mode.or(exported.mode),
        link: requested.link.or(exported.link),
        vlan: requested.vlan.or(exported.vlan),
        antispoof: requested.antispoof.or(antispoof),
        firewall: requested.firewall.or(firewall),
    }
}

/// A disk of an export.
struct ExportedDisk {
    disk: DiskRequest,
    file: String,
    /// The length of the file when it was written. Ganeti does not record it.
    bytes: Option<u64>,
    /// The provider and its parameters, if the disk had one.
    ext_params: BTreeMap<String, String>,
}

fn read_number(config: &ExportConfig, key: &str) -> Result<Option<u64>, Fault> {
    config
        .get(INSTANCE, key)
        .map(|text| text.parse().map_err(|_| invalid_value(key, text)))
        .transpose()
}

fn read_exported_disks(config: &ExportConfig) -> Result<Vec<ExportedDisk>, Fault> {
    let required = |key: &str| read_number(config, key)?.ok_or_else(|| invalid_value(key, ""));
    let exported = |index| {
        let key = |name: &str| format!("disk{index}_{name}");
        let size = MiB(required(&key("size"))?);
        let name = read_value(config, &key("name"))?;
        let mode = read_value::<DiskMode>(config, &key("mode"))?.unwrap_or_default();
        let ext_params = config.section(INSTANCE).filter_map(|(name, value)| {
            Some((name.strip_prefix(&key("ext_"))?.to_owned(), value.clone()))
        });
        Ok(ExportedDisk {
            disk: DiskRequest { size, mode, name, ..DiskRequest::default() },
            file: read_value(config, &key("dump"))?
                .ok_or_else(|| invalid_value(&key("dump"), ""))?,
            bytes: read_number(config, &key("dump_bytes"))?,
            ext_params: ext_params.collect(),
        })
    };
    match required("disk_count")? {
        count if count > DISKS_MAX.into() => Err(invalid_value("disk_count", &count.to_string())),
        count => (0..count).map(exported).collect(),
    }
}

/// Why a dump cannot be imported into a disk.
#[derive(Debug, thiserror::Error)]
enum DumpError {
    #[error("the export has no dump {file}")]
    Missing { file: String },
    #[error("dump {file} is damaged: it has {bytes} bytes instead of {written}")]
    Damaged { file: String, bytes: u64, written: u64 },
    #[error("it has {size}, but its dump needs {needed}")]
    DiskTooSmall { size: MiB, needed: MiB },
}

/// Checks that a dump is complete and fits the disk. For a file-level dump, only the OS script
/// knows whether it fits.
fn check_dump(
    old: &ExportedDisk,
    new: &DiskRequest,
    is_raw: bool,
    export: &FoundExport,
) -> Result<(), DumpError> {
    let file = &old.file;
    let size = old.disk.size;
    let bytes =
        *export.dump_bytes.get(file).ok_or_else(|| DumpError::Missing { file: file.clone() })?;
    let disk_bytes = size.0.saturating_mul(1 << 20);
    if old.bytes.map_or(is_raw && bytes < disk_bytes, |written| written != bytes) {
        let written = old.bytes.unwrap_or(disk_bytes);
        Err(DumpError::Damaged { file: file.clone(), bytes, written })
    } else if (is_raw || bytes == disk_bytes) && size > new.size {
        Err(DumpError::DiskTooSmall { size: new.size, needed: size })
    } else {
        Ok(())
    }
}

/// Assigns the dumps to the disks of `op` in order. Firmware disks are matched by name.
fn fill_disks(
    op: &mut InstanceCreate,
    export: &FoundExport,
    warnings: &mut Vec<String>,
) -> Result<Vec<Option<String>>, Fault> {
    let mut exported = read_exported_disks(&export.config)?;
    if op.disks.is_empty() && op.disk_template != DiskTemplate::Diskless {
        if exported.is_empty() {
            return Err(wrong_input("the export has no disks; import it with -t diskless"));
        }
        op.disks = exported.iter().map(|old| old.disk.clone()).collect();
        if op.disk_template == DiskTemplate::Ext {
            for (index, (disk, old)) in op.disks.iter_mut().zip(&exported).enumerate() {
                disk.ext_params.clone_from(&old.ext_params);
                // The provider's scripts run as root, and may take any volume from a parameter.
                if !export.is_signed && disk.ext_params.keys().any(|key| key != PROVIDER) {
                    return Err(untrusted::provider_parameters_fault(index, disk));
                }
            }
        }
    }
    for disk in exported.iter().map(|old| &old.disk).filter(|disk| disk.is_firmware()) {
        let is_missing = |_: &&DiskRequest| op.disks.iter().all(|other| other.name != disk.name);
        if let Some(first) = op.disks.first().filter(is_missing).cloned() {
            op.disks.push(DiskRequest {
                vg: first.vg,
                ext_params: first.ext_params,
                ..disk.clone()
            });
        }
    }
    let mut dumps = Vec::new();
    for (index, disk) in op.disks.iter().enumerate() {
        let fits = |old: &ExportedDisk| {
            if disk.is_firmware() { old.disk.name == disk.name } else { !old.disk.is_firmware() }
        };
        let old = exported.iter().position(fits).map(|position| exported.remove(position));
        let is_raw = op.os_type.is_none() || disk.is_firmware();
        if let Some(old) = &old {
            check_dump(old, disk, is_raw, export)
                .map_err(|error| wrong_input(format!("disk {index}: {error}")))?;
        }
        dumps.push(old.map(|old| old.file));
    }
    // A cross-cluster move removes the original afterwards, so it must not drop data.
    let holds_data = op.disk_template.rules().kind != DiskKind::Fake;
    let loses_data = !exported.is_empty() || (!holds_data && !dumps.is_empty());
    if loses_data && op.mode == CreateMode::RemoteImport {
        return Err(wrong_input(format!(
            "with disk template {}, the instance would lose disks; choose another one",
            op.disk_template
        )));
    } else if !exported.is_empty() {
        warnings.push(format!(" - WARNING: {} of the exported disks are left out", exported.len()));
    }
    Ok(dumps)
}
