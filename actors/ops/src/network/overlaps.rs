//! Keeps addresses unique on a link, which several networks and the nodes themselves may share.

use std::collections::BTreeSet;
use std::net::IpAddr;

use gantry_engine::state::ClusterState;
use gantry_model::config::{
    Address, Instance, LinkKind, Network, NicMode, NicParams, NodeGroup, Subnet,
};
use gantry_model::errors::Fault;
use gantry_model::ids::{GroupUuid, InstanceUuid};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::rpc::facts::{Fact, Facts};
use gantry_model::verify::HealthReport;

use crate::{format_names, wrong_state};

fn is_same_link(a: &NicParams, b: &NicParams) -> bool {
    a.mode.link_kind() == b.mode.link_kind() && a.link == b.link && a.vlan == b.vlan
}

/// The other networks on this link of the group that have addresses of `network`, each with its
/// subnet that does. Only `--no-conflicts-check` connects such networks.
pub(crate) fn list_overlapping<'a>(
    state: &'a ClusterState,
    network: &Network,
    group: &NodeGroup,
    link: &NicParams,
) -> Vec<(&'a Network, Subnet)> {
    let subnets = |network: &Network| network.subnet.into_iter().chain(network.subnet6);
    let neighbors = group
        .networks
        .iter()
        .filter(|(uuid, other)| **uuid != network.uuid && is_same_link(link, other));
    let with_overlap = |other: &'a Network| {
        let is_shared = |theirs: &Subnet| subnets(network).any(|ours| ours.overlaps(*theirs));
        Some((other, subnets(other).find(is_shared)?))
    };
    neighbors.filter_map(|(uuid, _)| with_overlap(state.networks.get(uuid)?)).collect()
}

/// The locks for choosing an address of `network`: its own, and those of the networks that could
/// give out the same address on one of its links.
pub(crate) fn allocation_locks(
    state: &ClusterState,
    network: &Network,
) -> impl Iterator<Item = (LockName, LockMode)> + use<> {
    let mut networks = BTreeSet::from([network.uuid]);
    for group in state.groups.values() {
        if let Some(link) = group.networks.get(&network.uuid) {
            let overlapping = list_overlapping(state, network, group, link);
            networks.extend(overlapping.into_iter().map(|(other, _)| other.uuid));
        }
    }
    networks.into_iter().map(|uuid| (LockName::network(uuid), LockMode::Exclusive))
}

/// Fails if another network on this link of the group has addresses of `network`.
pub(super) fn check_disjoint(
    state: &ClusterState,
    network: &Network,
    group: &NodeGroup,
    link: &NicParams,
) -> Result<(), Fault> {
    let overlapping = list_overlapping(state, network, group, link);
    let Some((other, subnet)) = overlapping.first() else { return Ok(()) };
    Err(wrong_state(format!(
        "network {} overlaps {subnet} of network {} on {} in group {}, so two guests could get the \
         same address",
        network.name, other.name, link.link, group.name
    )))
}

/// Returns an instance of the group, apart from `own`, that has the address on this link.
pub(crate) fn find_user_on_link<'a>(
    state: &'a ClusterState,
    group: GroupUuid,
    link: &NicParams,
    ip: IpAddr,
    own: Option<InstanceUuid>,
) -> Option<&'a Instance> {
    let defaults = state.defaults_in(group).filter(|_| link.mode.link_kind() != LinkKind::None)?;
    state.instances_with_address(ip).into_iter().find(|other| {
        let mut nics = other.nics.iter().filter(|nic| nic.addresses().any(|address| address == ip));
        Some(other.uuid) != own
            && state.group_of(other.primary) == Some(group)
            && nics.any(|nic| is_same_link(link, &defaults.nic_parameters(nic)))
    })
}

/// Whether the network could give this address to a guest.
pub(crate) fn is_assignable(state: &ClusterState, network: &Network, address: Address) -> bool {
    network.private.is_none()
        && network.covers(address)
        && !network.external_addresses().contains(address)
        && state.cluster_addresses().all(|known| known != address)
}

/// The addresses of a node that a guest on this link would conflict with.
pub(crate) fn addresses_on_link<'a>(
    report: &'a HealthReport,
    link: &'a NicParams,
) -> impl Iterator<Item = Address> + 'a {
    let is_on_link = |interface: &str| match link.mode {
        // A virtual function can reach any interface of a node, through the card or the switch.
        NicMode::Routed | NicMode::Sriov => true,
        // The node joins a VLAN of a bridge through an interface such as `br0.100`.
        _ => interface
            .strip_prefix(link.link.as_str())
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('.')),
    };
    let addresses = report.addresses.iter().filter(move |(interface, _)| is_on_link(interface));
    addresses.map(|(_, ip)| Address(*ip))
}

/// Reserves the addresses that nodes have reported on `link`, such as those of another family on
/// their bridge. Returns a line for the job log if there are any.
pub(super) fn reserve_node_addresses(
    state: &ClusterState,
    facts: &Facts,
    link: &NicParams,
    network: &mut Network,
) -> Option<String> {
    let mut addresses = Vec::new();
    for (_, _, fact) in &facts.answers {
        if let Fact::HealthReport(report) = fact {
            addresses.extend(addresses_on_link(report, link));
        }
    }
    addresses.retain(|address| {
        is_assignable(state, network, *address)
            && state.address_owner(network.uuid, *address).is_none()
    });
    addresses.sort();
    addresses.dedup();
    network.reserved.extend(addresses.iter().copied());
    format_names(addresses)
        .map(|list| format!(" - INFO: Nodes have these addresses, so they are reserved: {list}"))
}
