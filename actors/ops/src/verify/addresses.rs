//! Finds addresses that are used twice on a link, or could be.

use std::collections::BTreeSet;
use std::net::IpAddr;

use gantry_model::config::{Address, Defaults, Instance};
use gantry_model::verify::Code;

use super::{Findings, Scope};
use crate::format_names;
use crate::network::overlaps::{find_user_on_link, is_assignable};

/// The addresses of all nodes and of the master, and what the group's nodes have reported.
pub(super) fn list_host_addresses(scope: &Scope<'_>) -> BTreeSet<IpAddr> {
    let reports = scope.nodes.iter().filter_map(|node| scope.evidence.health_report(node));
    let reported = reports.flat_map(|(_, report)| report.addresses.iter().copied());
    scope.state.cluster_addresses().map(|address| address.0).chain(reported).collect()
}

pub(super) fn check_instance(
    scope: &Scope<'_>,
    hosts: &BTreeSet<IpAddr>,
    instance: &Instance,
    findings: &mut Findings,
) {
    let Scope { state, cluster, group, .. } = scope;
    let name = instance.name.as_str();
    for (index, nic) in instance.nics.iter().enumerate() {
        for ip in nic.addresses() {
            let link = Defaults { cluster, group: Some(group) }.nic_parameters(nic);
            let text = if hosts.contains(&ip) {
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
        for network in group.networks.keys().filter_map(|uuid| state.networks.get(uuid)) {
            let addresses = report.addresses.iter().copied().map(Address);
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
