//! Networks, and their connections to node groups.

use gantry_api as api;
use gantry_model::config::NicMode;
use gantry_model::names::{GroupName, NetworkName};
use gantry_model::opcodes::{
    NetworkAdd, NetworkConnect, NetworkCreate, NetworkSetFirewall, NetworkSetParams, OpRequest,
};

use crate::{InputError, parse, parse_list, parse_optional};

/// The opcodes that create a network, connect it and give it its rule sets.
pub fn create(new: &api::NewNetwork) -> Result<Vec<OpRequest>, InputError> {
    let name: NetworkName = parse("/name", &new.name)?;
    let mut ops = vec![if new.is_private {
        create_private(name.clone(), new)?.into()
    } else {
        add(name.clone(), new)?.into()
    }];
    for (index, connection) in new.connections.iter().flatten().enumerate() {
        let op = parse_connection(&name, connection);
        ops.push(op.map_err(|error| error.below(&format!("/connections/{index}")))?.into());
    }
    let rule_sets = new.rule_sets.clone().filter(|names| !names.is_empty());
    ops.extend(update(name, api::NetworkPatch { rule_sets, ..Default::default() })?);
    Ok(ops)
}

fn add(network_name: NetworkName, new: &api::NewNetwork) -> Result<NetworkAdd, InputError> {
    if new.project.is_some() {
        return Err(InputError::new("/project", "only a private network can belong to one"));
    }
    Ok(NetworkAdd {
        network_name,
        network: parse_optional("/subnet", new.subnet.as_ref())?,
        gateway: parse_optional("/gateway", new.gateway.as_ref())?,
        network6: parse_optional("/subnet6", new.subnet6.as_ref())?,
        gateway6: parse_optional("/gateway6", new.gateway6.as_ref())?,
        mac_prefix: None,
        name_servers: parse_list("/name_servers", new.name_servers.as_deref().unwrap_or_default())?,
        search_domains: new.search_domains.clone().unwrap_or_default(),
        mtu: new.mtu,
        add_reserved_ips: parse_list("/reserved", &new.reserved)?,
        add_pools: Vec::new(),
        conflicts_check: true,
        tags: Vec::new(),
    })
}

fn create_private(
    network_name: NetworkName,
    new: &api::NewNetwork,
) -> Result<NetworkCreate, InputError> {
    for (pointer, is_given) in [
        ("/gateway", new.gateway.is_some()),
        ("/gateway6", new.gateway6.is_some()),
        ("/name_servers", new.name_servers.iter().flatten().next().is_some()),
        ("/search_domains", new.search_domains.iter().flatten().next().is_some()),
        ("/reserved", !new.reserved.is_empty()),
        ("/connections", new.connections.is_some()),
    ] {
        if is_given {
            return Err(InputError::new(pointer, "Gantry chooses it for a new private network"));
        }
    }
    Ok(NetworkCreate {
        network_name,
        subnet: parse_optional("/subnet", new.subnet.as_ref())?,
        subnet6: parse_optional("/subnet6", new.subnet6.as_ref())?,
        mtu: new.mtu,
        project: parse_optional("/project", new.project.as_ref())?,
    })
}

/// The opcodes that change a network.
pub fn update(name: NetworkName, patch: api::NetworkPatch) -> Result<Vec<OpRequest>, InputError> {
    let unchanged = NetworkSetParams::new(name);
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

pub(crate) fn parse_connection(
    network: &NetworkName,
    connection: &api::Connection,
) -> Result<NetworkConnect, InputError> {
    let api::Connection { group, mode, link, vlan } = connection.clone();
    connect(network.clone(), parse("/group", &group)?, api::NewConnection { mode, link, vlan })
}

/// The opcode that connects a group, or changes its connection.
pub fn connect(
    network_name: NetworkName,
    group_name: GroupName,
    new: api::NewConnection,
) -> Result<NetworkConnect, InputError> {
    let network_mode = match new.mode {
        api::LinkMode::Bridged => NicMode::Bridged,
        api::LinkMode::Routed => NicMode::Routed,
        api::LinkMode::Openvswitch => NicMode::Openvswitch,
        api::LinkMode::Sriov => NicMode::Sriov,
        api::LinkMode::Private | api::LinkMode::User => {
            return Err(InputError::new(
                "/mode",
                "it must be bridged, routed, openvswitch or sriov",
            ));
        }
    };
    Ok(NetworkConnect {
        group_name,
        network_name,
        network_mode,
        network_link: new.link,
        network_vlan: new.vlan,
        replace: true,
        conflicts_check: true,
    })
}

/// A mode as the API shows it.
#[must_use]
pub fn to_link_mode(mode: NicMode) -> api::LinkMode {
    match mode {
        NicMode::Bridged => api::LinkMode::Bridged,
        NicMode::Routed => api::LinkMode::Routed,
        NicMode::Openvswitch => api::LinkMode::Openvswitch,
        NicMode::Private => api::LinkMode::Private,
        NicMode::User => api::LinkMode::User,
        NicMode::Sriov => api::LinkMode::Sriov,
    }
}
