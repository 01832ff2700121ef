//! Finds out what else uses the node's network: its addresses, routes and ports.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use gantry_host::CommandRunner;
use gantry_model::config::Subnet;
use gantry_model::config::private_network::{NodePort, is_private_bridge, tunnel_overhead};
use gantry_model::rpc::facts::NetworkSurvey;
use serde::Deserialize;

use super::interfaces::{Interface, has_ipv6};
use super::tools::{IP, SS, check_support};
use super::{diagnosis, host_firewall};
use crate::error::HvError;

/// How long the name of a node may take to resolve. Changes of the networks wait for it.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A route with a shorter prefix is a default route. VPNs split that into two halves.
const PREFIX_LEN_MIN: u8 = 8;

/// The routable addresses of this machine outside the private networks, each with its interface.
#[must_use]
pub fn list_host_addresses() -> Vec<(String, IpAddr)> {
    let mut addresses = Vec::new();
    for (interface, ips) in list_uplinks() {
        addresses.extend(ips.into_iter().map(|ip| (interface.clone(), ip)));
    }
    addresses
}

/// The interfaces that have a routable address outside the private networks, with those addresses.
pub(super) fn list_uplinks() -> BTreeMap<String, Vec<IpAddr>> {
    let mut uplinks = BTreeMap::<_, Vec<_>>::new();
    for entry in nix::ifaddrs::getifaddrs().into_iter().flatten() {
        let Some(address) = entry.address else { continue };
        let ipv4 = address.as_sockaddr_in().map(|v4| v4.ip()).filter(|ip| !ip.is_link_local());
        let ipv6 =
            address.as_sockaddr_in6().map(|v6| v6.ip()).filter(|ip| !ip.is_unicast_link_local());
        let ip = ipv4.map(IpAddr::V4).or(ipv6.map(IpAddr::V6)).filter(|ip| !ip.is_loopback());
        // An address may have a label, such as `eth0:1`.
        let name = entry.interface_name.split(':').next().unwrap_or_default();
        if let Some(ip) = ip.filter(|_| !is_private_bridge(name) && !name.contains('"')) {
            uplinks.entry(name.to_owned()).or_default().push(ip);
        }
    }
    uplinks
}

/// The machine's routable addresses outside the private networks, sorted.
#[must_use]
pub fn list_own_addresses() -> Vec<IpAddr> {
    let mut addresses: Vec<_> = list_uplinks().into_values().flatten().collect();
    addresses.sort_unstable();
    addresses
}

/// The address of a node's host name or IP address. Every node prefers the same one.
pub async fn resolve_host(host: &str) -> Option<IpAddr> {
    let found = tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host((host, 0))).await;
    found.ok()?.ok()?.map(|address| address.ip()).min_by_key(|ip| (ip.is_loopback(), *ip))
}

/// A route of any table that does not lead into a private network.
pub(super) struct Route {
    pub(super) destination: Subnet,
    /// Empty for a route that drops its packets.
    pub(super) interface: String,
}

pub(super) async fn list_routes(runner: &dyn CommandRunner) -> Result<Vec<Route>, HvError> {
    #[derive(Deserialize)]
    struct Listed {
        dst: String,
        #[serde(default)]
        dev: String,
    }

    let mut routes = Vec::new();
    for family in ["-4", "-6"].into_iter().filter(|family| *family == "-4" || has_ipv6()) {
        for Listed { dst, dev } in
            IP.list(runner, &[family, "route", "show", "table", "all"]).await?
        {
            let destination = dst.parse().ok().or_else(|| host_subnet(dst.parse().ok()?));
            if let Some(destination) = destination
                && destination.prefix_len() >= PREFIX_LEN_MIN
                && !is_private_bridge(&dev)
            {
                routes.push(Route { destination, interface: dev });
            }
        }
    }
    Ok(routes)
}

fn host_subnet(address: IpAddr) -> Option<Subnet> {
    Subnet::containing(address, if address.is_ipv4() { 32 } else { 128 })
}

/// The node may reach its name servers through the default route, which a new subnet would hide.
fn list_name_servers() -> Vec<Subnet> {
    let files = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];
    let text: String =
        files.map(|file| std::fs::read_to_string(file).unwrap_or_default()).join("\n");
    let servers =
        text.lines().filter_map(|line| line.strip_prefix("nameserver")?.trim().parse().ok());
    servers.filter_map(host_subnet).collect()
}

/// A socket that waits for connections or datagrams.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Listener {
    pub(super) port: NodePort,
    /// `None` for all addresses of all interfaces.
    pub(super) bound_to: Option<String>,
    /// `None` for a socket of the kernel.
    pub(super) program: Option<String>,
}

pub(super) async fn list_listeners(runner: &dyn CommandRunner) -> Result<Vec<Listener>, HvError> {
    let args = ["--no-header", "--listening", "--numeric", "--tcp", "--udp", "--processes"];
    let text = SS.run(runner, "list the node's open ports", &args).await?;
    Ok(text.lines().filter_map(parse_listener).collect())
}

fn parse_listener(line: &str) -> Option<Listener> {
    let words: Vec<_> = line.split_whitespace().collect();
    let (address, port) = words.get(4)?.rsplit_once(':')?;
    Some(Listener {
        port: format!("{port}/{}", words[0]).parse().ok()?,
        bound_to: (!["*", "0.0.0.0", "[::]"].contains(&address)).then(|| address.to_owned()),
        program: line.split('"').nth(1).map(str::to_owned),
    })
}

/// The largest packet that a tunnel from `local` can carry; `None` for a loopback address.
pub(super) async fn find_tunnel_mtu(
    runner: &dyn CommandRunner,
    local: IpAddr,
) -> Result<Option<u32>, HvError> {
    if local.is_loopback() {
        return Ok(None);
    }
    let interfaces: Vec<Interface> = IP.list(runner, &["address", "show"]).await?;
    let has_address =
        |interface: &&Interface| interface.addr_info.iter().any(|info| info.local == Some(local));
    match interfaces.iter().find(has_address) {
        Some(interface) => Ok(Some(interface.mtu.saturating_sub(tunnel_overhead(local)))),
        None => Err(HvError::PrivateNetwork {
            reason: format!("tunnels need the node's address {local} on one of its interfaces"),
        }),
    }
}

/// Examines the node, whose daemon listens at `host`.
///
/// # Errors
/// `PrivateNetwork` or `Tool` if it cannot have private networks, or cannot be examined.
pub async fn survey(runner: &dyn CommandRunner, host: &str) -> Result<NetworkSurvey, HvError> {
    check_support(runner)?;
    let local = resolve_host(host).await;
    let local = local.ok_or_else(|| HvError::PrivateNetwork {
        reason: format!("its name {host} does not resolve"),
    })?;
    let mut routes = list_name_servers();
    routes.extend(list_routes(runner).await?.into_iter().map(|route| route.destination));
    let listeners = list_listeners(runner).await?;
    let is_loopback = |address: &str| address.starts_with("127.") || address.starts_with("[::1]");
    let public =
        listeners.iter().filter(|listener| !listener.bound_to.as_deref().is_some_and(is_loopback));
    let mut problems = host_firewall::find_problems(runner).await?;
    problems.extend(diagnosis::find_taken_ports(&listeners));
    Ok(NetworkSurvey {
        routes,
        tunnel_mtu: find_tunnel_mtu(runner, local).await?,
        ports: public.map(|listener| listener.port).collect(),
        problems,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_socket_without_an_address_or_interface_listens_everywhere() {
        let bound_to = |address: &str| {
            let line =
                format!("udp UNCONN 0 0 {address}:53 0.0.0.0:* users:((\"named\",pid=7,fd=4))");
            let listener = parse_listener(&line).expect("a socket");
            assert_eq!(listener.port.to_string(), "53/udp");
            assert_eq!(listener.program.as_deref(), Some("named"));
            listener.bound_to
        };
        assert_eq!(["*", "0.0.0.0", "[::]"].map(bound_to), [None, None, None]);
        for address in ["127.0.0.53%lo", "0.0.0.0%virbr0", "[2001:db8::1]"] {
            assert_eq!(bound_to(address).as_deref(), Some(address));
        }
    }
}
