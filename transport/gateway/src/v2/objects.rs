//! Version 2 handlers for lists and single objects, with Ganeti's keys in Ganeti's order.

use std::collections::BTreeSet;

use bytes::Bytes;
use gantry_client::Client;
use gantry_model::config::DiskTemplate;
use gantry_model::messages::QueryTable;
use gantry_model::query::Resource;
use serde_json::{Value, json};

use crate::auth::rights::Level;
use crate::call::Call;
use crate::response;
use crate::response::{ApiError, ApiResult, JSON, python_json_response, write_python_json};
use crate::tables::{self, table_query, text};

const INSTANCE_KEYS: &str = "name admin_state os pnode snodes disk_template nic.ips nic.macs \
    nic.modes nic.uuids nic.names nic.links nic.networks nic.networks.names nic.bridges \
    network_port disk.sizes disk.spindles disk_usage disk.uuids disk.names beparams hvparams \
    oper_state oper_ram oper_vcpus status custom_hvparams custom_beparams custom_nicparams \
    custom_osparams ctime mtime uuid serial_no tags";
const NODE_KEYS: &str = "name offline master_candidate drained dtotal dfree sptotal spfree mtotal \
    mnode mfree pinst_cnt sinst_cnt ctotal cnos cnodes csockets pip sip role pinst_list sinst_list \
    master_capable vm_capable ndparams group.uuid ctime mtime uuid serial_no tags";
const GROUP_KEYS: &str = "alloc_policy name node_cnt node_list ipolicy custom_ipolicy diskparams \
    custom_diskparams ndparams custom_ndparams ctime mtime uuid serial_no tags";
const NETWORK_KEYS: &str = "name network gateway network6 gateway6 mac_prefix free_count \
    reserved_count map group_list inst_list external_reservations ctime mtime uuid serial_no tags";
const FILTER_KEYS: &str = "watermark priority predicates action reason_trail uuid";
const JOB_KEYS: &str = "id ops status summary opstatus received_ts start_ts end_ts";

pub(super) fn keys(resource: Resource) -> Vec<&'static str> {
    let keys = match resource {
        Resource::Instance => INSTANCE_KEYS,
        Resource::Node => NODE_KEYS,
        Resource::Group => GROUP_KEYS,
        Resource::Network => NETWORK_KEYS,
        Resource::Filter => FILTER_KEYS,
        Resource::Job | Resource::Lock | Resource::Cluster => JOB_KEYS,
    };
    keys.split(' ').collect()
}

/// The fields to query: the response keys plus the inputs of [`adapt_for_ganeti`].
fn fields(resource: Resource) -> Vec<&'static str> {
    keys(resource)
        .into_iter()
        .chain((resource == Resource::Node).then_some("last_totals"))
        .collect()
}

/// Adjusts an object so that Ganeti's tools accept it.
///
/// If an unreachable node has null values, `hbal` rejects the cluster and the Prometheus exporter
/// fails. Such a node gets its last known totals and no free resources, so nothing is placed there.
fn adapt_for_ganeti(resource: Resource, object: &mut Value) {
    if resource == Resource::Instance {
        object["beparams"]["memory"] = object["beparams"]["maxmem"].clone();
        // htools reject disk templates that Ganeti does not have.
        if let Some(template) = object["disk_template"].as_str().and_then(DiskTemplate::from_name) {
            object["disk_template"] = json!(template.ganeti_name());
        }
        // An instance made from an image has no OS. Only the CLI's lists show the image instead.
        if object["os"].is_null() {
            object["os"] = json!("");
        }
    }
    if resource == Resource::Node && object["offline"] == false {
        // There are no totals for a node that has been down since before the master's election.
        // They must not be 0, or the tools would divide by zero.
        for (key, fallback) in [
            ("mtotal", 1),
            ("dtotal", 1),
            ("ctotal", 1),
            ("mnode", 0),
            ("mfree", 0),
            ("dfree", 0),
            ("cnos", 0),
        ] {
            if object[key].is_null() {
                object[key] = json!(object["last_totals"][key].as_u64().unwrap_or(fallback));
            }
        }
    }
}

pub(super) fn write_object(out: &mut Vec<u8>, keys: &[&str], object: &Value) {
    for (index, key) in keys.iter().enumerate() {
        out.extend([if index == 0 { "{\"" } else { ", \"" }, key, "\": "].concat().bytes());
        write_python_json(out, &object[key]);
    }
    out.push(b'}');
}

/// Renders all objects, or those whose UUID is in `only`. Only one part of a long table is in
/// memory at a time.
async fn render_bulk(
    client: &Client,
    resource: Resource,
    only: Option<BTreeSet<String>>,
) -> ApiResult<Bytes> {
    let mut query = table_query(resource, &fields(resource), Vec::new(), None);
    let mut out = vec![b'['];
    let only = std::sync::Arc::new(only);
    loop {
        let mut part = client.query_table_page(&query).await?;
        let from = part.rest.take();
        let only = only.clone();
        let render = move || {
            let keys = keys(resource);
            let is_wanted =
                |row: &Value| only.iter().all(|only| only.contains(&text(&row["uuid"])));
            for mut object in tables::to_objects(part).filter(is_wanted) {
                out.extend_from_slice(if out.len() > 1 { b", " } else { b"" });
                adapt_for_ganeti(resource, &mut object);
                write_object(&mut out, &keys, &object);
            }
            out
        };
        out = tokio::task::spawn_blocking(render).await.map_err(ApiError::internal)?;
        if from.is_none() {
            out.extend_from_slice(b"]\n");
            return Ok(out.into());
        }
        query = QueryTable { from, ..query };
    }
}

fn respond_with_links(resource: Resource, mut ids: Vec<Value>) -> ApiResult {
    let key = match resource {
        Resource::Group | Resource::Network => "name",
        Resource::Filter => "uuid",
        _ => "id",
    };
    ids.sort_by(|a, b| (a.as_u64(), a.as_str()).cmp(&(b.as_u64(), b.as_str())));
    let uri = |id: &Value| format!("/2/{}s/{}", resource.as_str(), text(id));
    Ok(python_json_response(&ids.iter().map(|id| json!({ key: id, "uri": uri(id) })).collect()))
}

pub(crate) async fn list(call: Call, resource: Resource) -> ApiResult {
    if call.flag("bulk") {
        return Ok(response::bytes(JSON, render_bulk(&call.client, resource, None).await?));
    }
    let key = match resource {
        Resource::Job => "id",
        Resource::Filter => "uuid",
        _ => "name",
    };
    let rows = tables::to_objects(call.client.query(resource, &[key], &[]).await?);
    respond_with_links(resource, rows.map(|mut row| row[key].take()).collect())
}

pub(crate) async fn list_instances(call: Call) -> ApiResult {
    let client = &call.client;
    let resource = Resource::Instance;
    if !call.caller.rights.has(Level::List) {
        let visible_instances = async || {
            let subjects =
                tables::query_subjects_by_name(client, Vec::new(), None).await?.into_iter();
            Ok::<_, ApiError>(
                subjects.filter(|subject| call.caller.rights.level_for(subject).is_some()),
            )
        };
        if !call.flag("bulk") {
            return respond_with_links(
                resource,
                visible_instances().await?.map(|subject| subject.name.into()).collect(),
            );
        }
        let mut only = BTreeSet::from_iter(visible_instances().await?.map(|subject| subject.uuid));
        // An instance that changes owner meanwhile must not be shown. The set shrinks each round.
        loop {
            let body = render_bulk(client, resource, Some(only.clone())).await?;
            let still_visible =
                BTreeSet::from_iter(visible_instances().await?.map(|subject| subject.uuid));
            if only.is_subset(&still_visible) {
                return Ok(response::bytes(JSON, body));
            }
            only = &only & &still_visible;
        }
    }
    if !call.flag("bulk") {
        return list(call, resource).await;
    }
    let body = call
        .gateway
        .caches
        .instances
        .get_or_compute(client, render_bulk(client, resource, None))
        .await?;
    Ok(response::bytes(JSON, body))
}

pub(crate) async fn show(call: Call, resource: Resource) -> ApiResult {
    let mut object = call.query_object(resource, &fields(resource)).await?;
    let mut keys = keys(resource);
    adapt_for_ganeti(resource, &mut object);
    if resource == Resource::Node {
        object["secondary_ip"] = object["sip"].clone();
        keys.push("secondary_ip");
    }
    let mut out = Vec::new();
    write_object(&mut out, &keys, &object);
    out.push(b'\n');
    Ok(response::bytes(JSON, out))
}

pub(crate) async fn list_tags(call: Call, resource: Resource) -> ApiResult {
    Ok(python_json_response(&call.query_object(resource, &["tags"]).await?["tags"]))
}

pub(crate) async fn show_role(call: Call) -> ApiResult {
    Ok(python_json_response(&json!(
        match call.query_object(Resource::Node, &["role"]).await?["role"].as_str() {
            Some("M") => "master",
            Some("C") => "master-candidate",
            Some("D") => "drained",
            Some("O") => "offline",
            _ => "regular",
        }
    )))
}

pub(crate) async fn show_console(call: Call) -> ApiResult {
    match &call.query_object(Resource::Instance, &["console"]).await?["console"] {
        Value::Null => Err(ApiError::unavailable("Instance console unavailable")),
        console => Ok(python_json_response(console)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreachable_node_has_last_totals_and_no_free_resources() {
        let mut node = json!({ "offline": false, "last_totals": { "mtotal": 4096, "ctotal": 8 } });
        adapt_for_ganeti(Resource::Node, &mut node);
        let numbers = ["mtotal", "mfree", "ctotal", "dfree"].map(|key| node[key].as_u64());
        assert_eq!(numbers, [4096, 0, 8, 0].map(Some));
    }
}
