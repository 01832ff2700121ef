//! Writes the `config.ini` of an export.

use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::config::description::{DiskDescription, NicDescription};
use gantry_model::config::exports::section::{
    BACKEND, EXPORT, HYPERVISOR, HYPERVISOR_DEFAULTS, INSTANCE, MACHINE, OS, SETTINGS,
};
use gantry_model::config::exports::{ExportConfig, INSTANCE_UUID_KEY, OS_LABEL_KEY, RAW_OS};
use gantry_model::config::images::image_name_of;
use gantry_model::errors::Fault;
use gantry_model::params::HypervisorKind;
use gantry_model::units::Timestamp;
use serde_json::json;

use crate::steps::description::describe_with_defaults;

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
    let description = describe_with_defaults(state, instance)?;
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
    config.set(INSTANCE, "name", &description.name);
    config.set(INSTANCE, "disk_template", instance.disk_template.rules().ganeti_name);
    config.set(INSTANCE, "hypervisor", instance.hypervisor());
    config.set(INSTANCE, "tags", description.tags.join(" "));
    let beparams = &description.beparams;
    config.set(INSTANCE, "maxmem", format_or_none(beparams.maxmem));
    config.set(INSTANCE, "minmem", format_or_none(beparams.minmem));
    config.set(INSTANCE, "memory", format_or_none(beparams.maxmem));
    config.set(INSTANCE, "vcpus", format_or_none(beparams.vcpus));
    for (name, value) in beparams.rows() {
        config.set(BACKEND, name, value);
    }
    for (name, value) in description.settings.rows() {
        config.set(SETTINGS, name, value);
    }
    for (name, value) in description.hvparams.iter() {
        config.set(HYPERVISOR, name, value.to_text());
    }
    for (name, value) in description.default_hvparams.iter() {
        config.set(HYPERVISOR_DEFAULTS, name, value.to_text());
        // With Ganeti's default, the guest would boot a kernel of the node.
        if (instance.hypervisor(), name) == (HypervisorKind::Kvm, "kernel_path") {
            config.set(HYPERVISOR, name, value.to_text());
        }
    }
    for (name, value) in description.osparams {
        config.set(OS, name, value);
    }
    if contents.include_private {
        config.private = description.osparams_private;
    }
    config.set(INSTANCE, "nic_count", description.nics.len());
    for (index, nic) in description.nics.into_iter().enumerate() {
        add_nic(&mut config, index, nic);
    }
    config.set(INSTANCE, "disk_count", description.disks.len());
    for (index, disk) in description.disks.into_iter().enumerate() {
        add_disk(&mut config, index, disk);
    }
    let identity = description.identity.unwrap_or_default();
    config.set(MACHINE, "uuid", identity.effective_uuid(instance.uuid));
    config.set(MACHINE, "cloud_init_id", identity.effective_cloud_init_id(instance.uuid));
    config.set(MACHINE, "board", json!(description.board));
    Ok(config)
}

fn add_nic(config: &mut ExportConfig, index: usize, nic: NicDescription) {
    // Ganeti requires these keys.
    let unset = ["ip", "name", "network"].map(|key| (key, "None".to_owned()));
    for (key, value) in unset.into_iter().chain(nic.request.options()) {
        config.set(INSTANCE, format!("nic{index}_{key}"), value);
    }
    if let Some(device) = nic.device {
        config.set(MACHINE, format!("nic{index}"), json!(device));
    }
}

fn add_disk(config: &mut ExportConfig, index: usize, disk: DiskDescription) {
    let DiskDescription { request, dump, stable_id, device } = disk;
    let fixed = [
        ("ivname", format!("disk/{index}")),
        ("dump", dump),
        ("origin", format_or_none(stable_id)),
        ("size", request.size.0.to_string()),
        ("name", "None".to_owned()),
        ("mode", request.mode.as_str().to_owned()),
    ];
    for (key, value) in fixed.into_iter().chain(request.options()) {
        config.set(INSTANCE, format!("disk{index}_{key}"), value);
    }
    for (key, value) in request.ext_params {
        config.set(INSTANCE, format!("disk{index}_ext_{key}"), value);
    }
    if let Some(device) = device {
        config.set(MACHINE, format!("disk{index}"), json!(device));
    }
}
