//! Ganeti's services other than the remote API, for compatibility with existing programs.

pub(crate) mod confd;
pub(crate) mod confd_client;
mod kernel;
pub(crate) mod luxi;
pub(crate) mod mond;
pub(crate) mod ssconf;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use gantry_client::Client;
use gantry_model::compat;
use gantry_model::messages::ClusterInfo;
use gantry_model::query::Resource;
use serde_json::{Value, json};

use crate::Gateway;
use crate::response::ApiResult;
use crate::tables::{self, text};

/// A snapshot of the cluster and its nodes. Instances are queried on demand.
pub(crate) struct Configuration {
    info: ClusterInfo,
    /// The response of `/2/info`, plus `master_ip`.
    cluster: Value,
    nodes: Vec<Value>,
}

const NODE_FIELDS: &str = "name uuid pip sip master master_candidate master_capable vm_capable \
    offline drained powered group.uuid custom_ndparams ndp/ssh_port serial_no ctime mtime tags";

async fn query_rows(
    client: &Client,
    resource: Resource,
    fields: &str,
    filter: Option<gantry_model::query::Filter>,
) -> ApiResult<Vec<Value>> {
    let fields = Vec::from_iter(fields.split_whitespace());
    let table =
        client.query_table(&tables::table_query(resource, &fields, Vec::new(), filter)).await?;
    Ok(tables::to_objects(table).collect())
}

/// Resolves a node's host name, because Ganeti's clients always expect an IP address.
async fn resolve(host: String) -> String {
    if host.parse::<IpAddr>().is_ok() {
        return host;
    }
    let addresses = tokio::net::lookup_host((&*host, 0)).await.ok();
    let preferred =
        addresses.and_then(|addresses| addresses.min_by_key(|address| address.is_ipv6()));
    preferred.map_or(host.clone(), |address| address.ip().to_string())
}

impl Configuration {
    async fn read(client: &Client) -> ApiResult<Arc<Self>> {
        let info = client.query_cluster().await?;
        let mut nodes = query_rows(client, Resource::Node, NODE_FIELDS, None).await?;
        let mut addresses = BTreeMap::new();
        for node in &mut nodes {
            for key in ["pip", "sip"] {
                let host = text(&node[key]);
                if !addresses.contains_key(&host) {
                    addresses.insert(host.clone(), resolve(host.clone()).await);
                }
                node[key] = json!(addresses[&host]);
            }
        }
        let mut cluster = compat::cluster_json(&info.cluster, &info.master);
        let master_ip = info.cluster.settings.master_ip.map(|ip| json!(ip));
        let master_primary_ip =
            || nodes.iter().find(|node| node["master"] == true).map(|node| node["pip"].clone());
        cluster["master_ip"] = master_ip.or_else(master_primary_ip).unwrap_or_default();
        Ok(Arc::new(Self { info, cluster, nodes }))
    }

    async fn get_cached(gateway: &Gateway) -> ApiResult<Arc<Self>> {
        gateway
            .caches
            .configuration
            .get_or_compute(&gateway.client, Self::read(&gateway.client))
            .await
    }
}

/// Lists a node's DRBD devices, each as `[node, minor, instance, disk, role, peer]`.
async fn list_drbd_minors(client: &Client, node: &str) -> ApiResult<Vec<Value>> {
    let filter = json!([
        "&",
        ["==", "disk_template", "drbd"],
        ["|", ["==", "pnode", node], ["=[]", "snodes", node]]
    ]);
    let fields = "name pnode snodes disk.logical_ids";
    let mut devices = Vec::new();
    for instance in
        query_rows(client, Resource::Instance, fields, tables::parse_filter(&filter)?).await?
    {
        let (role, peer) = if instance["pnode"] == node {
            ("primary", &instance["snodes"][0])
        } else {
            ("secondary", &instance["pnode"])
        };
        for (index, id) in tables::items(&instance["disk.logical_ids"]).iter().enumerate() {
            let minor = text(&id[if role == "primary" { 5 } else { 6 }]).parse::<u32>().ok();
            devices.push(json!([
                node,
                minor,
                instance["name"],
                format!("disk/{index}"),
                role,
                peer
            ]));
        }
    }
    Ok(devices)
}
