//! Version 3 handlers for networks.

use std::num::NonZeroU16;
use std::sync::Arc;

use gantry_api as api;
use gantry_client::View;
use gantry_manifest::requests;
use gantry_model::config::private_network::{NodePort, Transport};
use gantry_model::names::{GroupName, NetworkName, ProjectName};
use gantry_model::opcodes::{
    NetworkAddForward, NetworkDisconnect, NetworkRemove, NetworkRemoveForward,
};
use gantry_model::query::Resource;
use serde::Deserialize;
use serde_json::json;
use uuid::Uuid;

use crate::auth::rights::Right;
use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::v3::change::{Opcodes, one};
use crate::v3::content::{Json, JsonList};
use crate::v3::input::{NoBody, parse};
use crate::v3::names;
use crate::v3::projects::visible_projects;

#[derive(Deserialize)]
struct Columns {
    name: NetworkName,
    uuid: Uuid,
    network: Option<String>,
    gateway: Option<String>,
    network6: Option<String>,
    gateway6: Option<String>,
    name_servers: Vec<String>,
    search_domains: Vec<String>,
    mtu: Option<u32>,
    free_count: u64,
    reserved: Vec<String>,
    firewall: Vec<String>,
    group_list: Vec<(String, api::LinkMode, String, String)>,
    private: bool,
    domain: Option<String>,
    project: Option<ProjectName>,
    forwards: Vec<(NodePort, String, NonZeroU16, bool)>,
}

impl View for Columns {
    const RESOURCE: Resource = Resource::Network;
}

fn to_network(columns: Columns) -> api::Network {
    let connections = columns
        .group_list
        .into_iter()
        .map(|(group, mode, link, vlan)| api::Connection { group, mode, link, vlan });
    let forwards =
        columns.forwards.into_iter().map(|(port, instance, guest_port, keeps_source)| {
            let protocol = match port.transport {
                Transport::Tcp => api::PortProtocol::Tcp,
                Transport::Udp => api::PortProtocol::Udp,
            };
            api::Forward { protocol, port: port.number, instance, guest_port, keeps_source }
        });
    api::Network {
        name: columns.name.into(),
        uuid: columns.uuid,
        subnet: columns.network,
        gateway: columns.gateway,
        subnet6: columns.network6,
        gateway6: columns.gateway6,
        name_servers: columns.name_servers,
        search_domains: columns.search_domains,
        mtu: columns.mtu,
        free_addresses: columns.free_count,
        reserved: columns.reserved,
        rule_sets: columns.firewall,
        connections: connections.collect(),
        is_private: columns.private,
        domain: columns.domain,
        project: columns.project.map(|project| project.to_string()),
        forwards: forwards.collect(),
    }
}

/// Returns the networks with these names, or all, as far as the user may see them.
async fn query(call: &Call, names: &[String]) -> ApiResult<Vec<api::Network>> {
    let mut networks: Vec<Columns> = call.client.list(names).await?;
    if !call.caller.rights.has(Right::Read) {
        let projects = visible_projects(call).await?;
        networks.retain(|network| {
            projects.values().any(|project| project.networks.contains(&network.name))
        });
        for network in &mut networks {
            network.group_list.clear();
            network.reserved.clear();
            // In a shared network, they would name the instances of other projects.
            if !network.project.as_ref().is_some_and(|owner| projects.contains_key(owner)) {
                network.forwards.clear();
            }
        }
    }
    Ok(networks.into_iter().map(to_network).collect())
}

async fn find(call: &Call) -> ApiResult<api::Network> {
    let found = query(call, &[call.name().to_owned()]).await?.pop();
    found.ok_or_else(|| names::not_found(Resource::Network, call.name()))
}

pub(crate) async fn list(call: Call) -> ApiResult<JsonList<api::Network>> {
    Ok(Json::list(&call, query(&call, &[]).await?))
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Network>> {
    Ok(Json::new(&call, &find(&call).await?))
}

pub(crate) async fn create(_: Arc<Call>, new: api::NewNetwork) -> Opcodes {
    Ok(requests::networks::create(&new)?)
}

pub(crate) async fn update(call: Arc<Call>, patch: api::NetworkPatch) -> Opcodes {
    Ok(requests::networks::update(call.parameter("network_name")?, patch)?)
}

pub(crate) async fn delete(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(NetworkRemove { network_name: call.parameter("network_name")? })
}

pub(crate) async fn show_connection(call: Call) -> ApiResult<Json<api::Connection>> {
    let group: GroupName = call.parameter("group_name")?;
    let mut connections = find(&call).await?.connections.into_iter();
    let found = connections.find(|connection| connection.group == group.as_str());
    Json::found(&call, found, &format!("connection to group {group}"))
}

pub(crate) async fn connect(call: Arc<Call>, new: api::NewConnection) -> Opcodes {
    let network = call.parameter("network_name")?;
    one(requests::networks::connect(network, call.parameter("group_name")?, new)?)
}

pub(crate) async fn disconnect(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(NetworkDisconnect {
        group_name: call.parameter("group_name")?,
        network_name: call.parameter("network_name")?,
    })
}

pub(crate) async fn show_forward(call: Call) -> ApiResult<Json<api::Forward>> {
    let port: NonZeroU16 = call.parameter("port")?;
    let protocol: String = call.parameter("protocol")?;
    let mut forwards = find(&call).await?.forwards.into_iter();
    let found =
        forwards.find(|forward| forward.port == port && json!(forward.protocol) == *protocol);
    Json::found(&call, found, &format!("forward of port {port}/{protocol}"))
}

pub(crate) async fn add_forward(call: Arc<Call>, new: api::NewForward) -> Opcodes {
    let transport = match new.protocol {
        Some(api::PortProtocol::Tcp) | None => Transport::Tcp,
        Some(api::PortProtocol::Udp) => Transport::Udp,
    };
    one(NetworkAddForward {
        network_name: call.parameter("network_name")?,
        port: NodePort { number: new.port, transport },
        instance_name: parse("/instance", &new.instance)?,
        guest_port: new.guest_port,
        keep_source: new.keeps_source,
    })
}

pub(crate) async fn delete_forward(call: Arc<Call>, _: NoBody) -> Opcodes {
    let number: NonZeroU16 = call.parameter("port")?;
    let protocol: String = call.parameter("protocol")?;
    let port = format!("{number}/{protocol}").parse::<NodePort>();
    one(NetworkRemoveForward {
        network_name: call.parameter("network_name")?,
        port: port.map_err(|_| ApiError::not_found("protocol: it must be tcp or udp"))?,
    })
}
