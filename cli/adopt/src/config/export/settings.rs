//! Exports the cluster's settings, and parameters.

use std::collections::BTreeMap;

use gantry_model::config::{Cluster, PolicyChange, ResourceStates};
use gantry_model::messages::ClusterInventory;
use gantry_model::params::{HvOverrides, PrivateParams};
use serde_json::{Value, json};

use crate::config::format::{self, Collector, DefaultProfile, Parameters};
use crate::config::import::IGNORED_HV_PARAMETERS;

pub(super) fn export_cluster(
    inventory: &ClusterInventory,
    adopted: &format::Cluster,
) -> format::Cluster {
    let cluster = inventory.cluster.clone();
    let base = with_parameters(&cluster, adopted);
    let Cluster { settings, policy, .. } = cluster;
    let private = inventory.os_private.iter().map(|(os, values)| (os.clone(), reveal(values)));
    let public = settings
        .os
        .parameters
        .iter()
        .map(|(os, values)| (os.clone(), to_parameters(json!(values))));
    // Ganeti gives an option without a value to the allocator as a flag.
    let allocator_params = settings
        .default_iallocator_params
        .into_iter()
        .map(|(name, text)| (name, json!(Some(text).filter(|text| !text.is_empty()))));
    format::Cluster {
        master_ip: settings.master_ip.unwrap_or(adopted.master_ip),
        master_netdev: settings.master_netdev.unwrap_or(adopted.master_netdev.clone()),
        master_netmask: settings.master_netmask.unwrap_or(adopted.master_netmask),
        use_external_mip_script: settings.use_external_mip_script,
        modify_etc_hosts: !settings.no_etc_hosts,
        candidate_pool_size: cluster.candidate_pool_size,
        mac_prefix: cluster.mac_prefix,
        volume_group_name: settings.vg_name,
        reserved_lvs: settings.reserved_lvs,
        drbd_usermode_helper: settings.drbd_helper,
        file_storage_dir: cluster.file_storage_dir,
        shared_file_storage_dir: cluster.shared_file_storage_dir,
        gluster_storage_dir: settings.gluster_storage_dir,
        enabled_hypervisors: cluster.enabled_hypervisors,
        enabled_disk_templates: cluster.enabled_disk_templates,
        beparams: DefaultProfile { default: cluster.beparams },
        nicparams: DefaultProfile { default: cluster.nicparams },
        osparams: public.collect(),
        osparams_private_cluster: private.collect(),
        hidden_os: settings.os.hidden,
        blacklisted_os: settings.os.blacklisted,
        ipolicy: PolicyChange {
            minmax: Some(policy.bounds),
            std: policy.std.values().map(|(name, value)| (name.to_owned(), value)).into(),
            disk_templates: Some(policy.disk_templates),
            vcpu_ratio: Some(policy.vcpu_ratio),
            spindle_ratio: Some(policy.spindle_ratio),
        },
        hv_state_static: settings.hv_state,
        disk_state_static: export_disk_state(settings.disk_state),
        maintain_node_health: settings.maintain_node_health,
        uid_pool: settings.uid_pool,
        default_iallocator: settings.default_iallocator,
        default_iallocator_params: allocator_params.collect(),
        prealloc_wipe_disks: settings.prealloc_wipe_disks,
        max_running_jobs: cluster.max_running_jobs,
        max_tracked_jobs: cluster.max_tracked_jobs,
        install_image: settings.install_image,
        instance_communication_network: settings
            .communication_network
            .map(|name| name.to_string())
            .unwrap_or_default(),
        zeroing_image: settings.zeroing_image,
        compression_tools: settings.compression_tools,
        enabled_user_shutdown: settings.user_shutdown,
        mtime: cluster.mtime.into(),
        serial_no: cluster.serial.0,
        tags: cluster.tags,
        ..base
    }
}

/// Returns `adopted` with the current values of the parameters that it has.
fn with_parameters(cluster: &Cluster, adopted: &format::Cluster) -> format::Cluster {
    let settings = &cluster.settings;
    let mut updated = adopted.clone();
    for (kind, known) in &mut updated.hvparams {
        if cluster.enabled_hypervisors.contains(kind) {
            let mut values = BTreeMap::from_iter(cluster.hvparams.values(*kind));
            values.retain(|name, _| !IGNORED_HV_PARAMETERS.contains(name));
            update_known(known, &json!(values));
        }
    }
    update_known(&mut updated.ndparams, &settings.ndparams.filled().to_json());
    let mut diskparams = settings.diskparams.clone();
    diskparams.drbd.metavg = diskparams.drbd.metavg.or(settings.vg_name.clone());
    for (template, known) in &mut updated.diskparams {
        update_known(known, &diskparams.filled_json(template));
    }
    for (name, collector) in &mut updated.data_collectors {
        let current = settings.collector(name);
        *collector = Collector {
            active: current.active,
            interval: u64::from(current.interval_s) * 1_000_000,
        };
    }
    updated.os_hvp.clear();
    for (os, entries) in &settings.os.hvparams {
        let entries = entries.iter().map(|entry| (entry.kind(), export_hvparams(entry, adopted)));
        updated.os_hvp.insert(os.clone(), entries.collect());
    }
    updated
}

fn update_known(known: &mut Parameters, current: &Value) {
    for (name, value) in known {
        if let Some(current) = current.get(name) {
            value.clone_from(current);
        }
    }
}

fn export_disk_state(states: ResourceStates) -> BTreeMap<String, ResourceStates> {
    let mut by_type: BTreeMap<String, ResourceStates> = BTreeMap::new();
    for (key, values) in states {
        if let Some((kind, name)) = key.split_once('/') {
            by_type.entry(kind.to_owned()).or_default().insert(name.to_owned(), values);
        }
    }
    by_type
}

/// Leaves out the parameters that Ganeti lacks. The trial has kept them at their defaults.
pub(super) fn export_hvparams(overrides: &HvOverrides, adopted: &format::Cluster) -> Parameters {
    let known = adopted.hvparams.get(&overrides.kind());
    let values = overrides
        .values()
        .into_iter()
        .filter(|(name, _)| known.is_some_and(|known| known.contains_key(*name)));
    values.map(|(name, value)| (name.to_owned(), json!(value))).collect()
}

pub(super) fn to_parameters(object: Value) -> Parameters {
    let Value::Object(values) = object else { unreachable!("parameters are an object") };
    values.into_iter().collect()
}

pub(super) fn reveal(private: &PrivateParams) -> Parameters {
    private.names().map(|name| (name.to_owned(), json!(private.reveal(name)))).collect()
}
