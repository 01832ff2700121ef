//! Query fields of networks: Ganeti's fields plus the pools and options.

use std::sync::Arc;

use gantry_model::config::{Instance, Network};
use gantry_model::query::{Cell, FieldKind, TableCursor, nice_key, unique_nice_key};
use serde_json::json;

use super::column::{Column, Columns, Names, column, count, list, number, sorted_names, text};
use super::page::{Row, Rows, last_key};
use crate::state::{ClusterState, not_found_fault};

/// The maximum number of addresses that are listed individually: a /16, Ganeti's largest network. A
/// larger subnet has no map, and a longer list of reservations is shown as ranges.
const LISTED_ADDRESSES_MAX: u64 = 65_536;

/// The cost of computing a network's map, relative to one value of an ordinary column.
pub(super) const MAP_COST: usize = 2_000;

pub(super) fn rows<'a>(
    state: &'a ClusterState,
    names: Names<'a>,
    from: Option<&'a TableCursor>,
) -> Rows<'a, Network> {
    if names.is_empty() {
        let networks = state.networks.values().map(Arc::as_ref);
        let rank = |network: &'a Network| unique_nice_key(network.name.as_str());
        return Rows::sorted(networks, last_key(from).map(unique_nice_key), rank, |network| {
            network.name.to_string()
        });
    }
    Rows::by_name(names, from, |(_, name)| {
        let found = name.parse().ok().and_then(|name| state.find_network(&name).ok());
        found
            .map(|network| Row::Found(network.as_ref()))
            .ok_or_else(|| not_found_fault("Network", name))
    })
}

fn optional_text(value: Option<impl ToString>) -> Cell {
    value.map_or(Cell::Unavailable, |value| text(value.to_string()))
}

/// How many addresses of its main subnet `ip=pool` can still hand out.
fn n_free(state: &ClusterState, network: &Network) -> u64 {
    let Some(subnet) = network.main_subnet() else { return 0 };
    let allocatable = network.allocatable_addresses(subnet);
    let used = state.used_addresses(network.uuid).filter(|(ip, _)| allocatable.contains(*ip));
    allocatable.size() - used.count() as u64
}

fn n_reserved(state: &ClusterState, network: &Network) -> u64 {
    let mut taken = network.external_addresses();
    // As in Ganeti, the two counts of a dual-stack network add up to the size of its IPv4 subnet.
    if let (Some(_), Some(subnet6)) = (network.subnet, network.subnet6) {
        taken.remove(subnet6.range());
    }
    let used = state.used_addresses(network.uuid);
    let used = used.filter(|(ip, _)| ip.0.is_ipv4() == network.subnet.is_some());
    taken.size().saturating_add(used.count() as u64)
}

/// Returns the address map: `.` for each address that the pools can hand out, `X` for all others.
fn address_map(state: &ClusterState, network: &Network) -> Cell {
    let subnet = network.main_subnet();
    let Some(subnet) = subnet.filter(|subnet| subnet.range().size() <= LISTED_ADDRESSES_MAX) else {
        return Cell::Unavailable;
    };
    let range = subnet.range();
    let allocatable = network.allocatable_addresses(subnet);
    let is_free = |ip| allocatable.contains(ip) && state.address_owner(network.uuid, ip).is_none();
    text(range.addresses().map(|ip| if is_free(ip) { '.' } else { 'X' }).collect::<String>())
}

fn external_reservations(network: &Network) -> Cell {
    let reserved = network.external_addresses();
    let items: Vec<String> = if reserved.size() <= LISTED_ADDRESSES_MAX {
        reserved.addresses().map(|address| address.to_string()).collect()
    } else {
        reserved.ranges().iter().map(ToString::to_string).collect()
    };
    text(items.join(", "))
}

fn groups(state: &ClusterState, network: &Network) -> Cell {
    let mut groups: Vec<_> = state.groups_connected_to(network.uuid).collect();
    groups.sort_by_cached_key(|group| nice_key(group.name.as_str()));
    list(groups.into_iter().filter_map(|group| {
        let params = group.networks.get(&network.uuid)?;
        Some(json!([group.name, params.mode, params.link, params.vlan]))
    }))
}

fn forwards(state: &ClusterState, network: &Network) -> Cell {
    let forwards = network.private.iter().flat_map(|private| &private.forwards);
    list(forwards.map(|forward| {
        let instance = state.name_of(forward.instance.0);
        json!([forward.port, instance, forward.guest_port, forward.keeps_source])
    }))
}

fn instances<'a>(state: &'a ClusterState, network: &Network) -> impl Iterator<Item = &'a Instance> {
    let uuid = Some(network.uuid);
    let instances = state.instances.values().map(Arc::as_ref);
    instances.filter(move |instance| instance.nics.iter().any(|nic| nic.network == uuid))
}

pub(super) const COLUMNS: Columns<Network> = Columns { tables: &[TABLE], aliases: &[] };

const TABLE: &[Column<Network>] = &[
    column!("name", "Network", Text, "Network name", |_, _, network| text(network.name.as_str())),
    column!("network", "Subnet", Text, "IPv4 subnet", |_, _, network| optional_text(
        network.subnet
    )),
    column!("gateway", "Gateway", Other, "IPv4 gateway", |_, _, network| optional_text(
        network.gateway
    )),
    column!("network6", "IPv6Subnet", Other, "IPv6 subnet", |_, _, network| optional_text(
        network.subnet6
    )),
    column!("gateway6", "IPv6Gateway", Other, "IPv6 gateway", |_, _, network| optional_text(
        network.gateway6
    )),
    column!("mac_prefix", "MacPrefix", Other, "MAC address prefix", |_, _, network| optional_text(
        network.mac_prefix
    )),
    column!("name_servers", "NameServers", Other, "Name servers of guests", |_, _, network| {
        list(network.options.name_servers.iter().map(ToString::to_string))
    }),
    column!("search_domains", "SearchDomains", Other, "DNS search domains", |_, _, network| {
        list(network.options.search_domains.iter().cloned())
    }),
    column!("mtu", "MTU", Number, "MTU of guests in bytes", |_, _, network| {
        network.options.mtu.map_or(Cell::Unavailable, number)
    }),
    column!("pools", "Pools", Other, "Ranges that ip=pool is limited to", |_, _, network| {
        list(network.pools.ranges().iter().map(ToString::to_string))
    }),
    column!("reserved", "Reserved", Other, "Ranges that no instance gets", |_, _, network| {
        list(network.reserved_ranges().iter().map(ToString::to_string))
    }),
    column!(
        "free_count",
        "FreeCount",
        Number,
        "Number of available addresses",
        |state, _, network| { number(n_free(state, network)) }
    ),
    column!(
        "reserved_count",
        "ReservedCount",
        Number,
        "Number of reserved addresses",
        |state, _, network| { number(n_reserved(state, network)) }
    ),
    column!("map", "Map", Text, "Free (.) and other (X) addresses", |state, _, network| {
        address_map(state, network)
    }),
    column!(
        "external_reservations",
        "ExternalReservations",
        Text,
        "Addresses kept from instances",
        |_, _, network| external_reservations(network)
    ),
    column!(
        "group_cnt",
        "NodeGroups",
        Number,
        "Number of connected node groups",
        |state, _, network| { count(state.groups_connected_to(network.uuid).count()) }
    ),
    column!(
        "group_list",
        "GroupList",
        Other,
        "Connected node groups (mode, link, VLAN)",
        |state, _, network| groups(state, network)
    ),
    column!("inst_cnt", "Instances", Number, "Number of instances", |state, _, network| {
        count(instances(state, network).count())
    }),
    column!("inst_list", "InstanceList", Other, "List of instances", |state, _, network| {
        sorted_names(instances(state, network).map(|instance| instance.name.as_str()))
    }),
    column!("private", "Private", Bool, "Whether Gantry provides it", |_, _, network| {
        Cell::Value(json!(network.private.is_some()))
    }),
    column!("domain", "Domain", Other, "DNS domain of a private network", |_, _, network| {
        optional_text(network.private.as_ref().map(|private| &private.domain))
    }),
    column!("project", "Project", Other, "Project that owns it", |_, _, network| {
        optional_text(network.private.as_ref().and_then(|private| private.project.as_ref()))
    }),
    column!(
        "forwards",
        "Forwards",
        Other,
        "Forwarded ports (port, instance, guest port, keeps source)",
        |state, _, network| forwards(state, network)
    ),
    column!("firewall", "Firewall", Other, "Firewall rule sets", |_, _, network| {
        list(network.rule_sets.iter().map(ToString::to_string))
    }),
    column!("tags", "Tags", Other, "Tags", |_, _, network| list(network.tags.iter().cloned())),
    column!("ctime", "CTime", Timestamp, "Creation timestamp", |_, _, network| number(
        network.ctime.0
    )),
    column!("mtime", "MTime", Timestamp, "Modification timestamp", |_, _, network| number(
        network.mtime.0
    )),
    column!("serial_no", "SerialNo", Number, "Number of changes", |_, _, network| number(
        network.serial.0
    )),
    column!("uuid", "UUID", Text, "Network UUID", |_, _, network| text(network.uuid.to_string())),
];
