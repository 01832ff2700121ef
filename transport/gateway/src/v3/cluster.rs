//! Version 3 handlers for cluster settings, health and balancing.

use std::collections::BTreeMap;

use gantry_api as api;
use gantry_model::config::images::Image;
use gantry_model::query::Resource;

use super::content::Json;
use super::views;
use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::tables::{self, text};

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Cluster>> {
    let count_instances = async {
        let mut counts = BTreeMap::<String, u64>::new();
        for row in
            tables::to_objects(call.client.query(Resource::Instance, &["status"], &[]).await?)
        {
            *counts.entry(row["status"].as_str().unwrap_or("unknown").to_owned()).or_default() += 1;
        }
        Ok(counts)
    };
    let counts = call.gateway.caches.counts.get_or_compute(&call.client, count_instances).await?;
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
        groups: info.groups.iter().map(|group| group.name.to_string()).collect(),
        instances: counts,
        settings: views::object(gantry_model::compat::cluster_json(cluster, &info.master)),
    };
    Ok(Json::new(&call, &document))
}

pub(crate) async fn show_health(call: Call) -> ApiResult<Json<api::Health>> {
    let verdict = call.client.query_health(None).await?;
    let all = verdict.parts.into_iter().flat_map(|part| part.findings);
    let mut findings = Vec::from_iter(all.map(views::finding));
    findings.sort_by_key(|finding| finding.severity != api::Severity::Error);
    Ok(Json::new(&call, &api::Health { findings }))
}

pub(crate) async fn list_os(call: Call) -> ApiResult<Json<api::List<String>>> {
    let mut names = crate::v2::cluster::query_os_names(&call).await?;
    let images = call.client.query_cluster().await?.cluster.images;
    names.extend(images.iter().filter_map(Image::os_name));
    names.sort();
    names.dedup();
    Ok(Json::new(&call, &api::List { items: names }))
}

pub(crate) async fn balance(call: Call) -> ApiResult<Json<api::Balance>> {
    let group = text(&call.query_object(Resource::Group, &["name"]).await?["name"]);
    let permit = call.gateway.caches.balancing.clone().acquire_owned().await;
    let search = (call.gateway.options.balancer)(call.client.clone(), group);
    // The search cannot be canceled, so it keeps its permit even if the client disconnects.
    let search = tokio::spawn(async move { (search.await, permit) });
    Ok(Json::new(&call, &search.await.map_err(ApiError::internal)?.0?))
}
