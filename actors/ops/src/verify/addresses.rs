//! Finds addresses that are used twice on a link, or could be.

use std::collections::BTreeSet;
use std::net::IpAddr;

use gantry_model::config::{Address, Defaults, Instance, NicParams};
use gantry_model::verify::Code;

use super::{Findings, Scope};
use crate::format_names;
use crate::network::overlaps::{addresses_on_link, find_user_on_link, is_assignable};

/// Whether a node has reported this address on `link`.
fn is_host_address(scope: &Scope<'_>, link: &NicParams, address: Address) -> bool {
    let mut reports = scope.nodes.iter().filter_map(|node| scope.evidence.health_report(node));
    reports.any(|(_, report)| addresses_on_link(report, link).any(|own| own == address))
}

/// An index of the addresses of the machines, so that an instance needs no search.
pub(super) struct HostAddresses {
    /// Those in the configuration.
    cluster: BTreeSet<IpAddr>,
    /// Those that the group's nodes have reported, on whatever link.
    reported: BTreeSet<IpAddr>,
}

pub(super) fn list_host_addresses(scope: &Scope<'_>) -> HostAddresses {
    let reports = scope.nodes.iter().filter_map(|node| scope.evidence.health_report(node));
    HostAddresses {
        cluster: scope.state.cluster_addresses().map(|address| address.0).collect(),
        reported: reports.flat_map(|(_, report)| &report.addresses).map(|(_, ip)| *ip).collect(),
    }
}

pub(super) fn check_instance(
    scope: &Scope<'_>,
    hosts: &HostAddresses,
    instance: &Instance,
    findings: &mut Findings,
) {
    let Scope { state, cluster, group, .. } = scope;
    let name = instance.name.as_str();
    for (index, nic) in instance.nics.iter().enumerate() {
        for ip in nic.addresses() {
            let link = Defaults { cluster, group: Some(group) }.nic_parameters(nic);
            let text = if hosts.cluster.contains(&ip)
                || (hosts.reported.contains(&ip) && is_host_address(scope, &link, Address(ip)))
            {
                format!("its address {ip} is also that of a node or the master")
            } else if let Some(other) =
                find_user_on_link(state, group.uuid, &link, ip, Some(instance.uuid))
            {
                format!("instance {} has its address {ip} too, on the same link", other.name)
            } else {
                continue;
            };
            let key = if nic.ip == Some(ip) { "ip" } else { "ip6" };
            let fix =
                format!("run `gnt-instance modify --net {index}:modify,{key}=ADDRESS {name}`");
            findings.add_warning(Code::InstanceBadNode, name, text, fix);
        }
    }
}

/// A node may have joined, or got an address, after a network was connected.
pub(super) fn check_pools(scope: &Scope<'_>, findings: &mut Findings) {
    let Scope { state, group, .. } = scope;
    for node in &scope.nodes {
        let Some((_, report)) = scope.evidence.health_report(node) else { continue };
        for (uuid, link) in &group.networks {
            let Some(network) = state.networks.get(uuid) else { continue };
            let addresses = addresses_on_link(report, link);
            let exposed: Vec<Address> =
                addresses.filter(|address| is_assignable(state, network, *address)).collect();
            let Some(list) = format_names(&exposed) else { continue };
            let name = &network.name;
            let text = format!("network {name} could give its address {list} to a guest");
            let fix = format!("run `gnt-network modify --add-reserved-ips {} {name}`", exposed[0]);
            findings.add_warning(Code::NodeNet, node.name.as_str(), text, fix);
        }
    }
}
