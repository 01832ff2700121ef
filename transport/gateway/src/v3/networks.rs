//! Version 3 handlers for networks.

use std::sync::Arc;

use gantry_api as api;
use gantry_client::View;
use gantry_model::config::NicMode;
use gantry_model::names::NetworkName;
use gantry_model::opcodes::{
    NetworkAdd, NetworkConnect, NetworkDisconnect, NetworkRemove, NetworkSetFirewall,
    NetworkSetParams,
};
use gantry_model::query::Resource;
use serde::Deserialize;
use uuid::Uuid;

use crate::auth::rights::Right;
use crate::call::Call;
use crate::response::ApiResult;
use crate::v3::change::{Opcodes, one};
use crate::v3::content::{Json, JsonList};
use crate::v3::input::{NoBody, parse, parse_list, parse_optional};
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
    firewall: Vec<String>,
    group_list: Vec<(String, api::LinkMode, String, String)>,
}

impl View for Columns {
    const RESOURCE: Resource = Resource::Network;
}

fn to_network(columns: Columns) -> api::Network {
    let connections = columns
        .group_list
        .into_iter()
        .map(|(group, mode, link, vlan)| api::Connection { group, mode, link, vlan });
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
        rule_sets: columns.firewall,
        connections: connections.collect(),
    }
}

pub(crate) async fn list(call: Call) -> ApiResult<JsonList<api::Network>> {
    let mut networks: Vec<Columns> = call.client.list(&[]).await?;
    if !call.caller.rights.has(Right::Read) {
        let projects = visible_projects(&call).await?;
        networks.retain(|network| {
            projects.values().any(|project| project.networks.contains(&network.name))
        });
        for network in &mut networks {
            network.group_list.clear();
        }
    }
    Ok(Json::list(&call, networks.into_iter().map(to_network)))
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Network>> {
    Ok(Json::new(&call, &to_network(call.client.get(call.name()).await?)))
}

pub(crate) async fn create(_: Arc<Call>, new: api::NewNetwork) -> Opcodes {
    one(NetworkAdd {
        network_name: parse("/name", &new.name)?,
        network: parse_optional("/subnet", new.subnet)?,
        gateway: parse_optional("/gateway", new.gateway)?,
        network6: parse_optional("/subnet6", new.subnet6)?,
        gateway6: parse_optional("/gateway6", new.gateway6)?,
        mac_prefix: None,
        name_servers: parse_list("/name_servers", &new.name_servers)?,
        search_domains: new.search_domains,
        mtu: new.mtu,
        add_reserved_ips: parse_list("/reserved", &new.reserved)?,
        add_pools: Vec::new(),
        conflicts_check: true,
        tags: Vec::new(),
    })
}

pub(crate) async fn update(call: Arc<Call>, patch: api::NetworkPatch) -> Opcodes {
    let unchanged = NetworkSetParams::new(call.parameter("network_name")?);
    let name_servers = patch.name_servers.map(|servers| parse_list("/name_servers", &servers));
    let op = NetworkSetParams {
        gateway: parse_optional("/gateway", patch.gateway)?,
        network6: parse_optional("/subnet6", patch.subnet6)?,
        gateway6: parse_optional("/gateway6", patch.gateway6)?,
        name_servers: name_servers.transpose()?,
        search_domains: patch.search_domains,
        mtu: patch.mtu,
        add_reserved_ips: parse_list("/add_reserved", &patch.add_reserved)?,
        remove_reserved_ips: parse_list("/remove_reserved", &patch.remove_reserved)?,
        ..unchanged.clone()
    };
    let mut ops = Vec::from_iter((op != unchanged).then(|| op.into()));
    if let Some(names) = patch.rule_sets {
        let rule_sets = parse_list("/rule_sets", &names)?;
        ops.push(NetworkSetFirewall { network_name: unchanged.network_name, rule_sets }.into());
    }
    Ok(ops)
}

pub(crate) async fn delete(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(NetworkRemove { network_name: call.parameter("network_name")? })
}

pub(crate) async fn connect(call: Arc<Call>, new: api::NewConnection) -> Opcodes {
    one(NetworkConnect {
        group_name: call.parameter("group_name")?,
        network_name: call.parameter("network_name")?,
        network_mode: match new.mode {
            api::LinkMode::Bridged => NicMode::Bridged,
            api::LinkMode::Routed => NicMode::Routed,
            api::LinkMode::Openvswitch => NicMode::Openvswitch,
        },
        network_link: new.link,
        network_vlan: new.vlan,
        replace: true,
        conflicts_check: true,
    })
}

pub(crate) async fn disconnect(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(NetworkDisconnect {
        group_name: call.parameter("group_name")?,
        network_name: call.parameter("network_name")?,
    })
}
