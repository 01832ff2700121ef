//! Version 3 handlers for the settings of the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_api as api;
use gantry_model::opcodes::ClusterSetParams;
use gantry_model::params::BackendOverrides;
use gantry_model::units::{Millis, Seconds};
use serde_json::json;

use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::v3::change::{Opcodes, one};
use crate::v3::content::Json;
use crate::v3::input::{non_empty, parse_list};
use crate::v3::views;

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Cluster>> {
    let mut counts = BTreeMap::<api::InstanceStatus, usize>::new();
    for row in call.gateway.caches.v3_instances.rows(&call.client).await?.iter() {
        *counts.entry(row.status()).or_default() += 1;
    }
    let counts = counts.into_iter().map(|(status, count)| api::StatusCount { status, count });
    let info = call.client.query_cluster().await?;
    let cluster = &info.cluster;
    let document = api::Cluster {
        name: cluster.name.to_string(),
        uuid: cluster.uuid.0,
        version: info.software_version.clone(),
        master: info.master.name.to_string(),
        voters: info.raft_members.voters.clone(),
        is_queue_drained: cluster.settings.queue_drained,
        hypervisors: cluster.enabled_hypervisors.iter().map(ToString::to_string).collect(),
        disk_templates: cluster.enabled_disk_templates.iter().map(ToString::to_string).collect(),
        volume_group: cluster.settings.vg_name.clone(),
        file_storage_dir: cluster.file_storage_dir.clone(),
        shared_file_storage_dir: cluster.shared_file_storage_dir.clone(),
        disk_parameters: views::object(json!(cluster.settings.diskparams))
            .into_iter()
            .filter_map(|(template, own)| Some((template, own.as_object()?.clone())))
            .map(|(template, own)| (template, views::parameters(own)))
            .collect(),
        auto_failover: cluster.settings.auto_failover,
        balance_schedule: (cluster.settings.balance_schedule.as_ref())
            .map_or_else(|| "none".to_owned(), ToString::to_string),
        balance_time_zone: cluster
            .settings
            .balance_time_zone
            .clone()
            .unwrap_or_default()
            .to_string(),
        bin_time_s: cluster.settings.bin.time.seconds(),
        bin_for_ganeti: cluster.settings.bin.is_for_ganeti,
        max_running_jobs: cluster.max_running_jobs,
        backend_parameters: views::parameters(views::object(json!(cluster.beparams))),
        node_parameters: views::parameters(views::object(json!(cluster.settings.ndparams))),
        groups: info.groups.iter().map(|group| group.name.to_string()).collect(),
        instances: counts.collect(),
        settings: views::object(gantry_model::compat::cluster_json(cluster, &info.master)),
    };
    Ok(Json::new(&call, &document))
}

pub(crate) async fn update(_: Arc<Call>, patch: api::ClusterPatch) -> Opcodes {
    let mut beparams = None::<BackendOverrides>;
    for (name, text) in &patch.backend_parameters {
        beparams
            .get_or_insert_default()
            .set(name, text)
            .map_err(|error| ApiError::invalid("/backend_parameters", error))?;
    }
    let hypervisors = patch.hypervisors.map(|names| parse_list("/hypervisors", &names));
    let templates = patch.disk_templates.map(|names| parse_list("/disk_templates", &names));
    let bin_time = patch.bin_time_s.map(|seconds| Millis(u64::from(seconds) * 1_000));
    if bin_time > Some(Seconds::MAX) {
        return Err(ApiError::invalid("/bin_time_s", "it must be at most 366 days"));
    }
    one(ClusterSetParams {
        enabled_hypervisors: hypervisors.transpose()?,
        enabled_disk_templates: templates.transpose()?,
        vg_name: patch.volume_group,
        file_storage_dir: patch.file_storage_dir,
        shared_file_storage_dir: patch.shared_file_storage_dir,
        auto_failover: patch.auto_failover,
        balance_schedule: patch.balance_schedule,
        balance_time_zone: patch.balance_time_zone,
        bin_time: bin_time.map(Seconds),
        bin_for_ganeti: patch.bin_for_ganeti,
        max_running_jobs: patch.max_running_jobs,
        beparams,
        ndparams: non_empty(patch.node_parameters),
        diskparams: Some(patch.disk_parameters).filter(|templates| !templates.is_empty()),
        ..ClusterSetParams::default()
    })
}
