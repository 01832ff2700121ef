//! Version 3 handlers for networks.

use std::num::NonZeroU16;
use std::sync::Arc;

use gantry_api as api;
use gantry_client::View;
use gantry_model::config::NicMode;
use gantry_model::config::private_network::{NodePort, Transport};
use gantry_model::names::{NetworkName, ProjectName};
use gantry_model::opcodes::{
    NetworkAdd, NetworkAddForward, NetworkConnect, NetworkCreate, NetworkDisconnect, NetworkRemove,
    NetworkRemoveForward, NetworkSetFirewall, NetworkSetParams,
};
use gantry_model::query::Resource;
use serde::Deserialize;
use uuid::Uuid;

use crate::auth::rights::Right;
use crate::call::Call;
use crate::response::{ApiError, ApiResult};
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
        rule_sets: columns.firewall,
        connections: connections.collect(),
        is_private: columns.private,
        domain: columns.domain,
        project: columns.project.map(|project| project.to_string()),
        forwards: forwards.collect(),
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
            // In a shared network, they would name the instances of other projects.
            if !network.project.as_ref().is_some_and(|owner| projects.contains_key(owner)) {
                network.forwards.clear();
            }
        }
    }
    Ok(Json::list(&call, networks.into_iter().map(to_network)))
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Network>> {
    Ok(Json::new(&call, &to_network(call.client.get(call.name()).await?)))
}

pub(crate) async fn create(_: Arc<Call>, new: api::NewNetwork) -> Opcodes {
    if new.is_private {
        return create_private(new);
    }
    if new.project.is_some() {
        return Err(ApiError::invalid("/project", "only a private network can belong to one"));
    }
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

fn create_private(new: api::NewNetwork) -> Opcodes {
    for (pointer, is_given) in [
        ("/gateway", new.gateway.is_some()),
        ("/gateway6", new.gateway6.is_some()),
        ("/name_servers", !new.name_servers.is_empty()),
        ("/search_domains", !new.search_domains.is_empty()),
        ("/reserved", !new.reserved.is_empty()),
    ] {
        if is_given {
            return Err(ApiError::invalid(pointer, "Gantry chooses it for a new private network"));
        }
    }
    one(NetworkCreate {
        network_name: parse("/name", &new.name)?,
        subnet: parse_optional("/subnet", new.subnet)?,
        subnet6: parse_optional("/subnet6", new.subnet6)?,
        mtu: new.mtu,
        project: parse_optional("/project", new.project)?,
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
            api::LinkMode::Private | api::LinkMode::User => {
                return Err(ApiError::invalid(
                    "/mode",
                    "it must be bridged, routed or openvswitch",
                ));
            }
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
