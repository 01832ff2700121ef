//! Converts the cluster's settings, and the parameters of all levels.

use std::collections::BTreeMap;

use gantry_model::config::bin::BinSettings;
use gantry_model::config::disks::DiskOverrides;
use gantry_model::config::os::OsSettings;
use gantry_model::config::{
    Cluster, ClusterSettings, Collector, DISK_STATE_KEYS, InstancePolicy, NodeOverrides,
    ResourceStates,
};
use gantry_model::ids::Serial;
use gantry_model::params::{HvOverrides, HypervisorDefaults, HypervisorKind, InheritedOverrides};
use gantry_model::units::Millis;

use crate::config::format::{self, AF_INET6, Parameters, to_text};
use crate::report::Report;

/// Gantry always uses `xl`, and migrates through its own connections. Ganeti gets them back.
pub(crate) const IGNORED_HV_PARAMETERS: [&str; 2] = ["migration_port", "xen_cmd"];

pub(super) fn convert_cluster(cluster: &format::Cluster, report: &mut Report) -> Cluster {
    // Every value is copied, because Gantry's defaults differ.
    let mut hvparams = HypervisorDefaults::default();
    for kind in &cluster.enabled_hypervisors {
        let values = cluster.hvparams.get(kind).ok_or(format!("{kind} is missing"));
        if let Some(values) = report.require("cluster.hvparams", values) {
            hvparams.put(convert_hvparams("cluster", *kind, values, report).apply_to(&hvparams));
        }
    }
    report.require("cluster", hvparams.check());
    if cluster.enabled_hypervisors.is_empty() {
        report.obstacle("cluster.enabled_hypervisors", "it is empty");
    }
    let usual_policy = InstancePolicy::new(cluster.enabled_disk_templates.clone());
    let policy = report.require("cluster.ipolicy", cluster.ipolicy.apply_to(&usual_policy));
    Cluster {
        mtime: cluster.mtime.into(),
        serial: Serial(cluster.serial_no),
        enabled_hypervisors: cluster.enabled_hypervisors.clone(),
        enabled_disk_templates: cluster.enabled_disk_templates.clone(),
        file_storage_dir: cluster.file_storage_dir.clone(),
        shared_file_storage_dir: cluster.shared_file_storage_dir.clone(),
        mac_prefix: cluster.mac_prefix.clone(),
        candidate_pool_size: cluster.candidate_pool_size,
        max_running_jobs: cluster.max_running_jobs,
        max_tracked_jobs: cluster.max_tracked_jobs,
        hvparams,
        beparams: cluster.beparams.default.clone(),
        nicparams: cluster.nicparams.default.clone(),
        tags: super::sort_tags(&cluster.tags),
        settings: convert_settings(cluster, report),
        policy: policy.unwrap_or(usual_policy),
        ..Cluster::new(cluster.uuid, cluster.cluster_name.clone(), cluster.ctime.into())
    }
}

fn convert_settings(cluster: &format::Cluster, report: &mut Report) -> ClusterSettings {
    let network = Some(&cluster.instance_communication_network).filter(|name| !name.is_empty());
    let mut collectors = BTreeMap::new();
    for (name, collector) in &cluster.data_collectors {
        let interval_s = u32::try_from(collector.interval / 1_000_000).unwrap_or(u32::MAX);
        collectors.insert(
            name.clone(),
            Collector { active: collector.active, interval_s: interval_s.max(1) },
        );
    }
    ClusterSettings {
        // Ganeti would not understand its entries if the cluster is handed back.
        bin: BinSettings { time: Millis(0), is_for_ganeti: false },
        master_ip: Some(cluster.master_ip),
        master_netdev: Some(cluster.master_netdev.clone()),
        master_netmask: Some(cluster.master_netmask),
        use_external_mip_script: cluster.use_external_mip_script,
        vg_name: cluster.volume_group_name.clone().filter(|name| !name.is_empty()),
        reserved_lvs: cluster.reserved_lvs.clone(),
        drbd_helper: cluster.drbd_usermode_helper.clone().filter(|path| !path.is_empty()),
        gluster_storage_dir: cluster.gluster_storage_dir.clone(),
        maintain_node_health: cluster.maintain_node_health,
        uid_pool: cluster.uid_pool.clone(),
        default_iallocator: cluster.default_iallocator.clone(),
        default_iallocator_params: to_texts(&cluster.default_iallocator_params),
        primary_ip_version: Some(if cluster.primary_ip_family == AF_INET6 { 6 } else { 4 }),
        prealloc_wipe_disks: cluster.prealloc_wipe_disks,
        user_shutdown: cluster.enabled_user_shutdown,
        os: convert_os_settings(cluster, report),
        install_image: cluster.install_image.clone(),
        communication_network: network.and_then(|name| {
            report.require("cluster.instance_communication_network", name.parse())
        }),
        zeroing_image: cluster.zeroing_image.clone(),
        compression_tools: cluster.compression_tools.clone(),
        ndparams: convert_ndparams("cluster", &cluster.ndparams, report),
        diskparams: convert_diskparams("cluster", &cluster.diskparams, report),
        hv_state: cluster.hv_state_static.clone(),
        disk_state: convert_disk_state(&cluster.disk_state_static),
        no_etc_hosts: !cluster.modify_etc_hosts,
        collectors,
        ..ClusterSettings::default()
    }
}

fn convert_os_settings(cluster: &format::Cluster, report: &mut Report) -> OsSettings {
    let mut hvparams: BTreeMap<String, Vec<HvOverrides>> = BTreeMap::new();
    for (os, by_hypervisor) in &cluster.os_hvp {
        for (kind, values) in by_hypervisor {
            let overrides = convert_hvparams(&format!("OS {os}"), *kind, values, report);
            hvparams.entry(os.clone()).or_default().push(overrides);
        }
    }
    OsSettings {
        hidden: cluster.hidden_os.clone(),
        blacklisted: cluster.blacklisted_os.clone(),
        parameters: cluster
            .osparams
            .iter()
            .map(|(os, values)| (os.clone(), to_texts(values)))
            .collect(),
        hvparams,
    }
}

fn convert_disk_state(by_type: &BTreeMap<String, ResourceStates>) -> ResourceStates {
    let mut states = ResourceStates::new();
    for (kind, by_name) in by_type {
        for (name, values) in by_name {
            let mut values = values.clone();
            values.retain(|key, _| DISK_STATE_KEYS.contains(&key.as_str()));
            states.insert(format!("{kind}/{name}"), values);
        }
    }
    states
}

pub(super) fn to_texts<T: FromIterator<(String, String)>>(values: &Parameters) -> T {
    values.iter().map(|(name, value)| (name.clone(), to_text(value))).collect()
}

pub(super) fn convert_hvparams(
    subject: &str,
    kind: HypervisorKind,
    values: &Parameters,
    report: &mut Report,
) -> HvOverrides {
    let mut overrides = HvOverrides::none(kind);
    for (name, value) in values {
        if !IGNORED_HV_PARAMETERS.contains(&name.as_str()) {
            report.require(
                format!("{subject}, hvparams of {kind}"),
                overrides.set(name, &to_text(value)),
            );
        }
    }
    overrides
}

pub(super) fn convert_ndparams(
    subject: &str,
    values: &Parameters,
    report: &mut Report,
) -> NodeOverrides {
    let mut overrides = NodeOverrides::default();
    for (name, value) in values {
        report.require(format!("{subject}, ndparams"), overrides.set(name, &to_text(value)));
    }
    overrides
}

pub(super) fn convert_diskparams(
    subject: &str,
    by_template: &BTreeMap<String, Parameters>,
    report: &mut Report,
) -> DiskOverrides {
    let mut overrides = DiskOverrides::default();
    for (template, values) in by_template {
        let subject = format!("{subject}, diskparams of {template}");
        for (name, value) in values {
            let level = overrides.get_mut(template).ok_or(format!("unknown parameter {name:?}"));
            if let Some(level) = report.require(&subject, level) {
                report.require(&subject, level.set(name, &to_text(value)));
            }
        }
    }
    overrides
}
