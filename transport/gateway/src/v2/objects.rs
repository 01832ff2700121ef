//! Version 2 handlers for lists and single objects, with Ganeti's keys in Ganeti's order.

use std::collections::BTreeSet;

use bytes::Bytes;
use gantry_client::Client;
use gantry_model::config::DiskTemplate;
use gantry_model::query::{Resource, Table};
use serde_json::{Value, json};

use crate::auth::rights::{Right, Subject};
use crate::call::Call;
use crate::instance_table::Row;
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

/// An instance as `/2/instances?bulk=1` shows it.
pub(crate) struct RenderedInstance {
    subject: Subject,
    json: Box<[u8]>,
}

impl Row for RenderedInstance {
    fn fields() -> Vec<&'static str> {
        let fields = keys(Resource::Instance).into_iter().chain(tables::SUBJECT_FIELDS);
        BTreeSet::from_iter(fields).into_iter().collect()
    }

    fn parse(table: Table) -> ApiResult<Vec<Self>> {
        let keys = keys(Resource::Instance);
        let rows = tables::to_objects(table).map(|object| Self {
            subject: tables::to_subject(&object),
            json: render(Resource::Instance, &keys, object),
        });
        Ok(rows.collect())
    }

    fn subject(&self) -> &Subject {
        &self.subject
    }
}

fn render(resource: Resource, keys: &[&str], mut object: Value) -> Box<[u8]> {
    let mut out = Vec::new();
    adapt_for_ganeti(resource, &mut object);
    write_object(&mut out, keys, &object);
    out.into()
}

fn join_as_list<'a>(objects: impl Iterator<Item = &'a [u8]>) -> Bytes {
    let separated = objects.flat_map(|object| [b", ", object]).skip(1);
    let parts = [b"[".as_slice()].into_iter().chain(separated).chain([b"]\n".as_slice()]);
    Vec::from_iter(parts).concat().into()
}

/// Renders all objects. Only one page of a long table is in memory as values.
async fn render_bulk(client: &Client, resource: Resource) -> ApiResult<Bytes> {
    let mut query = table_query(resource, &fields(resource), Vec::new(), None);
    let mut objects = Vec::new();
    loop {
        let mut page = client.query_table_page(&query).await?;
        query.from = page.rest.take();
        let rendering = tokio::task::spawn_blocking(move || {
            let keys = keys(resource);
            Vec::from_iter(tables::to_objects(page).map(|object| render(resource, &keys, object)))
        });
        objects.extend(rendering.await.map_err(ApiError::internal)?);
        if query.from.is_none() {
            return Ok(join_as_list(objects.iter().map(AsRef::as_ref)));
        }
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
        return Ok(response::bytes(JSON, render_bulk(&call.client, resource).await?));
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
    let caches = &call.gateway.caches;
    let rights = &call.caller.rights;
    if !call.flag("bulk") {
        let rows = caches.v3_instances.rows(&call.client).await?;
        let subjects = rows.iter().map(|row| row.subject());
        let visible = subjects.filter(|subject| rights.level_for(subject).is_some());
        let names = visible.map(|subject| subject.name.clone().into()).collect();
        return respond_with_links(Resource::Instance, names);
    }
    let render_visible = async {
        let rows = caches.v2_instances.rows(&call.client).await?;
        let visible = rows.iter().filter(|row| rights.level_for(&row.subject).is_some());
        Ok(join_as_list(visible.map(|row| &*row.json)))
    };
    let body = if rights.has(Right::List) {
        caches.instances.get_or_compute(&call.client, render_visible).await?
    } else {
        render_visible.await?
    };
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
