//! Says what keeps the private networks of a node from working, for `doctor` and `verify`.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::time::Duration;

use gantry_host::CommandRunner;
use gantry_model::config::private_network::{Transport, VXLAN_PORT};
use gantry_model::ids::NodeUuid;
use gantry_model::messages::NetworkSpec;
use gantry_model::names::NetworkName;
use gantry_model::verify::{Code, Problem};
use gantry_wire::ErrorChain;
use tokio::net::UdpSocket;

use super::dnsmasq::Server;
use super::survey::{Listener, Route, find_tunnel_mtu, list_listeners, list_routes};
use super::tools::check_support;
use super::topology::{Endpoint, Topology};
use super::{host_firewall, interfaces};
use crate::error::HvError;

/// The UDP port (discard) at which a node answers a probe with "port unreachable".
pub(super) const PROBE_PORT: u16 = 9;

/// How often a probe is sent. Linux limits such answers to one per second after a burst.
const PROBE_TRIES: u32 = 3;

/// How long each try waits. A blocked tunnel delays `verify` by all tries of two probes.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The size of the IPv4 and UDP headers of a probe.
const HEADER_BYTES: u32 = 28;

fn problem(text: String, fix: impl Into<String>) -> Problem {
    Problem::new(Code::NodeNet, text, fix.into())
}

impl Topology {
    /// The networks whose bridge, tunnel or dnsmasq is missing on this machine.
    #[must_use]
    pub fn list_broken_networks(&self) -> Vec<&NetworkName> {
        let up = interfaces::list_up();
        let works = |spec: &&NetworkSpec| {
            interfaces::is_up(spec.vni, &up) && Server::new(self, spec.vni).find_process().is_some()
        };
        self.networks.values().filter(|spec| !works(spec)).map(|spec| &spec.name).collect()
    }
}

/// Checks the networks of the topology, and the tunnels to those nodes that `is_probed` selects.
pub async fn diagnose(
    runner: &dyn CommandRunner,
    topology: &Topology,
    is_probed: &(dyn Fn(NodeUuid) -> bool + Sync),
) -> Vec<Problem> {
    if topology.networks.is_empty() {
        return Vec::new();
    }
    if let Err(error) = check_support(runner) {
        return vec![problem(
            "it cannot provide private networks".into(),
            ErrorChain(&error).to_string(),
        )];
    }
    let mut problems = examine_node(runner, topology).await.unwrap_or_else(|error| {
        vec![problem(
            "its private networks could not be checked".into(),
            ErrorChain(&error).to_string(),
        )]
    });
    problems.extend(probe_tunnels(runner, topology, is_probed).await);
    problems
}

async fn examine_node(
    runner: &dyn CommandRunner,
    topology: &Topology,
) -> Result<Vec<Problem>, HvError> {
    let mut problems = host_firewall::find_problems(runner).await?;
    if !topology.list_broken_networks().is_empty() {
        problems.extend(find_taken_ports(&list_listeners(runner).await?));
    }
    let routes = list_routes(runner).await?;
    let mtu_max = match topology.local_address() {
        Some(local) => find_tunnel_mtu(runner, local).await?,
        None => None,
    };
    for spec in topology.networks.values() {
        problems.extend(find_collision(spec, &routes));
        if let Some(mtu_max) = mtu_max.filter(|mtu_max| spec.options.mtu > Some(*mtu_max)) {
            let text = format!(
                "its tunnels carry only {mtu_max} bytes, less than the MTU of network {}",
                spec.name
            );
            let fix = format!(
                "raise its own MTU, or run `gantry network modify --mtu {mtu_max} {}`",
                spec.name
            );
            problems.push(problem(text, fix));
        }
    }
    let reachable: Vec<_> = topology.tunnel_peers().map(|(node, _)| node).collect();
    let mut others = topology.peers.iter().filter(|(node, _)| **node != topology.node);
    if others.any(|(node, peer)| peer.has_tunnels && !reachable.contains(node)) {
        let text =
            "it has no tunnel to a node whose name does not resolve, or has another IP version";
        problems.push(problem(
            text.into(),
            "give all nodes addresses of one version with `gantry node modify`",
        ));
    }
    Ok(problems)
}

/// Names the programs that hold a port of dnsmasq on all addresses.
pub(super) fn find_taken_ports(listeners: &[Listener]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for listener in listeners.iter().filter(|listener| listener.bound_to.is_none()) {
        let port = listener.port.number.get();
        let service = match (port, listener.port.transport) {
            (53, _) => "DNS",
            (67 | 547, Transport::Udp) => "DHCP",
            _ => continue,
        };
        let program = listener.program.as_deref().unwrap_or("another program");
        let setting = match program {
            "dnsmasq" => {
                ": put `bind-interfaces` and `except-interface=gantry*` into its configuration"
            }
            "named" => ": set `listen-on` and `listen-on-v6`",
            "unbound" => ": set `interface:`",
            _ => "",
        };
        let found = problem(
            format!(
                "{program} has taken port {port} on all addresses, so private networks have no \
                 {service}"
            ),
            format!("stop it, or make it listen only on the node's own addresses{setting}"),
        );
        if !problems.contains(&found) {
            problems.push(found);
        }
    }
    problems
}

fn find_collision(spec: &NetworkSpec, routes: &[Route]) -> Option<Problem> {
    let subnets = [spec.subnet, spec.subnet6];
    let (subnet, route) = subnets.into_iter().find_map(|subnet| {
        Some((subnet, routes.iter().find(|route| route.destination.overlaps(subnet))?))
    })?;
    let through = if route.interface.is_empty() {
        String::new()
    } else {
        format!(" through {}", route.interface)
    };
    Some(problem(
        format!(
            "its route to {}{through} overlaps {subnet} of network {}",
            route.destination, spec.name
        ),
        "change that route, or move the instances to a new network from `gantry network create`",
    ))
}

/// Sends packets through the tunnels of the network with the highest MTU. All networks take the
/// same path.
async fn probe_tunnels(
    runner: &dyn CommandRunner,
    topology: &Topology,
    is_probed: &(dyn Fn(NodeUuid) -> bool + Sync),
) -> Vec<Problem> {
    let working =
        topology.networks.values().filter(|spec| interfaces::exists(&spec.vni.tunnel_name()));
    let Some(spec) = working.max_by_key(|spec| spec.options.mtu) else { return Vec::new() };
    let mtu = spec.options.mtu.unwrap_or(HEADER_BYTES);
    let peers = topology.tunnel_peers().filter(|(node, _)| is_probed(*node));
    let probes = peers.map(async |(node, address)| {
        let target = Endpoint::of(spec, node)?.ipv4;
        if is_answered(target, mtu).await {
            return None;
        }
        if is_answered(target, HEADER_BYTES).await {
            let text = format!("its tunnel to {address} loses packets of {mtu} bytes");
            let fix = format!(
                "raise the MTU between the nodes, or lower it with `gantry network modify --mtu \
                 BYTES {}`",
                spec.name
            );
            return Some(problem(text, fix));
        }
        let command = host_firewall::find_tunnel_command(runner).await;
        let example =
            command.map(|command| format!("; on this one, run `{command}`")).unwrap_or_default();
        Some(problem(
            format!("its tunnel to {address} carries no packets, so guests there are unreachable"),
            format!("let UDP port {VXLAN_PORT} pass both ways between the nodes{example}"),
        ))
    });
    futures_util::future::join_all(probes).await.into_iter().flatten().collect()
}

/// Whether a packet of `n_bytes` reaches a node's address in the network, and the answer returns.
async fn is_answered(target: IpAddr, n_bytes: u32) -> bool {
    let payload = vec![0; (n_bytes - HEADER_BYTES) as usize];
    let exchange = async || {
        let socket = UdpSocket::bind("0.0.0.0:0").await?;
        socket.connect((target, PROBE_PORT)).await?;
        socket.send(&payload).await?;
        socket.ready(tokio::io::Interest::ERROR).await?;
        socket.take_error()
    };
    for _ in 0..PROBE_TRIES {
        if let Ok(Ok(Some(error))) = tokio::time::timeout(PROBE_TIMEOUT, exchange()).await
            && error.kind() == ErrorKind::ConnectionRefused
        {
            return true;
        }
    }
    false
}
