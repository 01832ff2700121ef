//! Routed NICs. As in Ganeti, their `link` parameter names a routing table.

use std::net::IpAddr;
use std::path::PathBuf;

use futures_util::future::BoxFuture;
use gantry_host::CommandRunner;
use gantry_host::net::netlink::{MAIN_TABLE, Netlink, resolve_routing_table};
use gantry_model::config::{Nic, ROUTED_GATEWAY6};

use super::links::{link_name, netlink_error};
use super::{NetworkBackend, Port};
use crate::blocking::run_path_io;
use crate::error::{HvError, invalid};

/// Sysctls that make the node a proxy for the guest's gateway and neighbours, without the usual
/// random delay.
const IPV4_SETTINGS: [[&str; 3]; 3] = [
    ["ipv4/conf", "forwarding", "1"],
    ["ipv4/conf", "proxy_arp", "1"],
    ["ipv4/neigh", "proxy_delay", "0"],
];
const IPV6_SETTINGS: [[&str; 3]; 3] = [
    ["ipv6/conf", "forwarding", "1"],
    ["ipv6/conf", "proxy_ndp", "1"],
    ["ipv6/neigh", "proxy_delay", "0"],
];

pub(super) struct Routed;

impl NetworkBackend for Routed {
    fn check<'a>(
        &'a self,
        _runner: &'a dyn CommandRunner,
        nic_idx: usize,
        nic: &'a Nic,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(async move { check(nic_idx, nic) })
    }

    fn attach<'a>(&'a self, port: Port<'a>) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(connect(port))
    }

    fn detach<'a>(
        &'a self,
        _runner: &'a dyn CommandRunner,
        name: &'a str,
        nic: &'a Nic,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(disconnect(name, nic))
    }
}

fn resolve_table(nic: &Nic) -> Result<u32, HvError> {
    let accepted = "a routing table of this node: main, a number, or a name in rt_tables";
    match link_name(nic) {
        "" => Ok(MAIN_TABLE),
        name => resolve_routing_table(name).ok_or_else(|| invalid("link", name, accepted)),
    }
}

fn check(nic_idx: usize, nic: &Nic) -> Result<(), HvError> {
    if nic.addresses().next().is_none() {
        return Err(invalid(
            "ip",
            "none",
            &format!("an address, because interface {nic_idx} is routed"),
        ));
    }
    resolve_table(nic).map(drop)
}

async fn connect(port: Port<'_>) -> Result<(), HvError> {
    if let Some(mtu) = port.nic.mtu {
        let to_error = netlink_error("set the MTU of", &port.link.name);
        port.netlink.set_mtu(port.link, mtu).await.map_err(to_error)?;
    }
    for ip in port.nic.addresses() {
        route_address(port, ip).await?;
    }
    Ok(())
}

async fn route_address(port: Port<'_>, ip: IpAddr) -> Result<(), HvError> {
    let Port { link: port, nic, network, netlink, .. } = port;
    let tap = &port.name;
    let table = resolve_table(nic)?;
    let to_error = netlink_error("route to", tap);
    netlink.set_up(port).await.map_err(&to_error)?;
    netlink.route_host(ip, port, table).await.map_err(&to_error)?;
    // The communication NIC only talks to the metadata service.
    if nic.is_for_communication() {
        return Ok(());
    }

    netlink.remove_rules(tap, ip).await.map_err(&to_error)?;
    if table != MAIN_TABLE {
        netlink.add_rule(tap, ip, table).await.map_err(&to_error)?;
    }
    for [group, name, value] in if ip.is_ipv4() { IPV4_SETTINGS } else { IPV6_SETTINGS } {
        let path = PathBuf::from(format!("/proc/sys/net/{group}/{tap}/{name}"));
        run_path_io("write", path, move |path| std::fs::write(path, value)).await?;
    }
    // Unlike ARP, neighbour discovery is only proxied for the addresses in a list.
    let gateway = match network {
        Some(network) => network.get("NETWORK_GATEWAY6").and_then(|text| text.parse().ok()),
        None => Some(ROUTED_GATEWAY6),
    };
    if let Some(gateway) = gateway.filter(|_| ip.is_ipv6()) {
        netlink.proxy_neighbour(gateway, port).await.map_err(&to_error)?;
    }
    Ok(())
}

async fn disconnect(tap: &str, nic: &Nic) -> Result<(), HvError> {
    let to_error = netlink_error("remove the routing rule of", tap);
    for ip in nic.addresses() {
        Netlink::open().map_err(&to_error)?.remove_rules(tap, ip).await.map_err(&to_error)?;
    }
    Ok(())
}
