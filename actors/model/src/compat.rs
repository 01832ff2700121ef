//! Converts query results and configuration to the JSON formats that Ganeti's tools read.

use serde_json::{Value, json};

use crate::config::disks::ganeti_template_names;
use crate::config::os::API_NEWEST;
use crate::config::{COLLECTORS, Cluster, DISK_PARAMETERS, Node};
use crate::messages::Fields;
use crate::params::{BackendParams, HypervisorKind, ParamRef, ParameterSet};
use crate::query::{Cell, FieldKind, Table};
use crate::units::Timestamp;

/// The protocol version number of Ganeti 3.1, whose formats this module produces.
pub const VERSION: u32 = 3_010_000;

/// Converts a timestamp to fractional seconds since the Unix epoch.
#[must_use]
pub fn seconds_json(at: Timestamp) -> Value {
    json!(at.0 as f64 / 1e6)
}

/// The value of a cell; null if it has none.
#[must_use]
pub fn cell_json(cell: Cell, kind: FieldKind) -> Value {
    match cell {
        Cell::Value(value) if kind == FieldKind::Timestamp => {
            value.as_u64().map_or(value, |micros| seconds_json(Timestamp(micros)))
        }
        Cell::Value(value) => value,
        _ => Value::Null,
    }
}

/// Converts field definitions to `{"fields": [{name, title, kind, doc}]}`.
#[must_use]
pub fn fields_json(Fields { fields, unknown_fields }: &Fields) -> Value {
    let definitions = fields.iter().map(|field| {
        let mut definition = json!(field);
        if unknown_fields.contains(&field.name) {
            definition["kind"] = json!("unknown");
        }
        definition
    });
    json!({ "fields": Value::from_iter(definitions) })
}

/// Like [`fields_json`], plus `data`: for each row, a pair of status and value for each field.
#[must_use]
pub fn table_json(Table { fields: columns, rows, unknown_fields, .. }: Table) -> Value {
    let row = |row: Vec<Cell>| {
        let pairs = row.into_iter().zip(&columns).map(|(cell, column)| {
            Value::Array(vec![cell.status_number().into(), cell_json(cell, column.kind)])
        });
        Value::from_iter(pairs)
    };
    let data = Value::from_iter(rows.into_iter().map(row));
    let mut answer = fields_json(&Fields { fields: columns, unknown_fields });
    answer["data"] = data;
    answer
}

/// Converts parameters to a JSON object with typed values.
#[must_use]
pub fn parameters_json<'a>(
    values: impl IntoIterator<Item = (&'static str, ParamRef<'a>)>,
) -> Value {
    values.into_iter().map(|(name, value)| (name, json!(value))).collect()
}

/// Converts backend parameters to a JSON object with typed values.
#[must_use]
pub fn backend_json(params: &BackendParams) -> Value {
    parameters_json(BackendParams::SPECS.iter().map(|spec| spec.name).zip(params.values()))
}

/// The 55 keys of `QueryClusterInfo`. The architecture and versions describe this program.
#[must_use]
pub fn cluster_json(cluster: &Cluster, master: &Node) -> Value {
    let config = &cluster.settings;
    let hypervisor =
        |kind: &HypervisorKind| (kind.as_str(), parameters_json(cluster.hvparams.values(*kind)));
    let disks =
        DISK_PARAMETERS.iter().map(|(name, _)| (*name, config.diskparams.filled_json(name)));
    let collectors = |value: fn(crate::config::Collector) -> Value| {
        Value::from_iter(COLLECTORS.map(|name| (name, value(config.collector(name)))))
    };
    let version = env!("CARGO_PKG_VERSION");
    let nic = &cluster.nicparams;
    let master_ip_version = if master.address.starts_with('[') { 6 } else { 4 };
    let entries = [
        ("software_version", json!(version)),
        ("protocol_version", json!(VERSION)),
        ("config_version", json!(VERSION)),
        ("os_api_version", json!(API_NEWEST)),
        ("export_version", json!(0)),
        ("vcs_version", json!(format!("(gantry) version v{version}"))),
        ("architecture", json!([format!("{}bits", usize::BITS), std::env::consts::ARCH])),
        ("name", json!(cluster.name)),
        ("master", json!(master.name)),
        ("default_hypervisor", json!(cluster.enabled_hypervisors.first())),
        ("enabled_hypervisors", json!(cluster.enabled_hypervisors)),
        ("hvparams", cluster.enabled_hypervisors.iter().map(hypervisor).collect()),
        ("os_hvp", json!(config.os.hvparams_tree())),
        ("beparams", json!({ "default": backend_json(&cluster.beparams) })),
        ("osparams", json!(config.os.parameters)),
        ("ipolicy", cluster.policy.to_ganeti_json()),
        (
            "nicparams",
            json!({ "default": { "mode": nic.mode, "link": nic.link, "vlan": nic.vlan } }),
        ),
        ("ndparams", config.ndparams.filled().to_json()),
        ("diskparams", disks.collect()),
        ("candidate_pool_size", json!(cluster.candidate_pool_size)),
        ("max_running_jobs", json!(cluster.max_running_jobs)),
        ("max_tracked_jobs", json!(cluster.max_tracked_jobs)),
        ("mac_prefix", json!(cluster.mac_prefix)),
        ("file_storage_dir", json!(cluster.file_storage_dir)),
        ("shared_file_storage_dir", json!(cluster.shared_file_storage_dir)),
        ("ctime", seconds_json(cluster.ctime)),
        ("mtime", seconds_json(cluster.mtime)),
        ("uuid", json!(cluster.uuid)),
        ("tags", json!(cluster.tags)),
        ("primary_ip_version", json!(config.primary_ip_version.unwrap_or(master_ip_version))),
        ("enabled_disk_templates", ganeti_template_names(&cluster.enabled_disk_templates)),
        ("enabled_data_collectors", collectors(|collector| json!(collector.active))),
        (
            "data_collector_interval",
            collectors(|collector| json!(u64::from(collector.interval_s) * 1_000_000)),
        ),
    ];
    entries.into_iter().chain(settings_json(cluster)).collect()
}

fn settings_json(Cluster { settings: config, .. }: &Cluster) -> [(&'static str, Value); 22] {
    let network = config.communication_network.as_ref().map_or("", |name| name.as_str());
    let host_prefix_len = if config.master_ip.is_some_and(|ip| ip.is_ipv6()) { 128 } else { 32 };
    [
        ("master_netdev", json!(config.master_netdev)),
        ("master_netmask", json!(config.master_netmask.unwrap_or(host_prefix_len))),
        ("use_external_mip_script", json!(config.use_external_mip_script)),
        ("volume_group_name", json!(config.vg_name)),
        ("drbd_usermode_helper", json!(config.drbd_helper)),
        ("gluster_storage_dir", json!(config.gluster_storage_dir)),
        ("maintain_node_health", json!(config.maintain_node_health)),
        ("uid_pool", json!(config.uid_pool)),
        ("default_iallocator", json!(config.default_iallocator)),
        ("default_iallocator_params", json!(config.default_iallocator_params)),
        ("reserved_lvs", json!(config.reserved_lvs)),
        ("prealloc_wipe_disks", json!(config.prealloc_wipe_disks)),
        ("hidden_os", json!(config.os.hidden)),
        ("blacklisted_os", json!(config.os.blacklisted)),
        ("install_image", json!(config.install_image)),
        ("instance_communication_network", json!(network)),
        ("zeroing_image", json!(config.zeroing_image)),
        ("compression_tools", json!(config.compression_tools)),
        ("enabled_user_shutdown", json!(config.user_shutdown)),
        // Nodes authenticate with certificates, so there is no SSH setup to modify.
        ("modify_ssh_setup", json!(false)),
        ("ssh_key_type", Value::Null),
        ("ssh_key_bits", Value::Null),
    ]
}
