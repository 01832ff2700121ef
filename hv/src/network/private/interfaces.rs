//! The bridge and the VXLAN interface of a network, with their addresses and forwarding entries.
//!
//! Each function compares with what the kernel has, so it can be repeated after any interruption.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use gantry_host::CommandRunner;
use gantry_model::config::private_network::{VXLAN_PORT, Vni};
use gantry_model::messages::NetworkSpec;
use nix::net::if_::InterfaceFlags;
use serde::Deserialize;

use super::tools::{BRIDGE, IP};
use super::topology::{Endpoint, GATEWAY_MAC, LINK_LOCAL_GATEWAY, Topology};
use crate::blocking::run_path_io;
use crate::error::HvError;

/// The forwarding entry for broadcasts and unknown addresses. It has one destination for each node.
const FLOOD_MAC: &str = "00:00:00:00:00:00";

/// The range of a tunnel's source ports. They are privileged, and `inet.nft` accepts no others.
const SOURCE_PORTS: &str = "512 1023";

/// An interface, as `ip -details address` shows it.
#[derive(Deserialize)]
pub(super) struct Interface {
    pub(super) mtu: u32,
    #[serde(default)]
    address: String,
    ifalias: Option<String>,
    #[serde(default)]
    linkinfo: LinkInfo,
    #[serde(default)]
    pub(super) addr_info: Vec<InterfaceAddress>,
}

#[derive(Default, Deserialize)]
struct LinkInfo {
    #[serde(default)]
    info_data: TunnelInfo,
}

#[derive(Default, Deserialize)]
struct TunnelInfo {
    #[serde(alias = "local6")]
    local: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct InterfaceAddress {
    pub(super) local: Option<IpAddr>,
}

#[derive(Deserialize)]
struct Neighbor {
    dst: IpAddr,
    lladdr: Option<String>,
}

#[derive(Deserialize)]
struct ForwardingEntry {
    mac: String,
    /// The node that gets the frames. The bridge's own entries for this port have none.
    dst: Option<IpAddr>,
    #[serde(default)]
    state: String,
}

pub(super) fn exists(name: &str) -> bool {
    nix::net::if_::if_nametoindex(name).is_ok()
}

/// Whether both interfaces of a network are up. A bridge that was down has lost its routes.
pub(super) fn is_up(vni: Vni, up: &BTreeSet<String>) -> bool {
    let names = [vni.bridge_name(), vni.tunnel_name()];
    names.iter().all(|name| up.contains(name))
}

/// The names of the interfaces that are up.
pub(super) fn list_up() -> BTreeSet<String> {
    let entries = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let up = entries.filter(|entry| entry.flags.contains(InterfaceFlags::IFF_UP));
    up.map(|entry| entry.interface_name).collect()
}

/// Whether the kernel has IPv6. A node that was booted without it only serves IPv4.
pub(super) fn has_ipv6() -> bool {
    Path::new("/proc/sys/net/ipv6").exists()
}

/// Writes a file below `/proc/sys/net`.
pub(super) async fn set_sysctl(name: &str, value: &str) -> Result<(), HvError> {
    let value = value.to_owned();
    let path = PathBuf::from(format!("/proc/sys/net/{name}"));
    run_path_io("write", path, move |path| std::fs::write(path, value)).await
}

pub(super) async fn disable_ipv6(interface: &str) -> Result<(), HvError> {
    if has_ipv6() {
        set_sysctl(&format!("ipv6/conf/{interface}/disable_ipv6"), "1").await?;
    }
    Ok(())
}

async fn find(runner: &dyn CommandRunner, name: &str) -> Result<Option<Interface>, HvError> {
    if !exists(name) {
        return Ok(None);
    }
    Ok(IP.list(runner, &["-details", "address", "show", "dev", name]).await?.pop())
}

/// Marks a bridge as this node's.
fn alias(topology: &Topology) -> String {
    format!("gantry-node-{}", topology.short_id())
}

/// Sets up a network. `previous` is the spec that was last applied, if that is known.
pub(super) async fn ensure(
    runner: &dyn CommandRunner,
    topology: &Topology,
    spec: &NetworkSpec,
    previous: Option<&NetworkSpec>,
) -> Result<(), HvError> {
    let refuse = |reason: &str| HvError::PrivateNetwork { reason: reason.to_owned() };
    let own = Endpoint::of(spec, topology.node)
        .ok_or_else(|| refuse("this node has no address in it"))?;
    let local =
        topology.local_address().ok_or_else(|| refuse("the node's own name does not resolve"))?;
    ensure_bridge(runner, topology, spec, &own).await?;
    ensure_tunnel(runner, spec, &own, local).await?;
    update_neighbors(runner, topology, spec).await?;
    update_forwarding_entries(runner, topology, spec, previous).await
}

async fn ensure_bridge(
    runner: &dyn CommandRunner,
    topology: &Topology,
    spec: &NetworkSpec,
    own: &Endpoint,
) -> Result<(), HvError> {
    let attempt = "set up the network's bridge";
    let name = spec.vni.bridge_name();
    let alias = alias(topology);
    let found = find(runner, &name).await?;
    if found.iter().any(|bridge| bridge.ifalias.as_ref().is_some_and(|other| *other != alias)) {
        let reason = format!("another node on this machine has created bridge {name}");
        return Err(HvError::PrivateNetwork { reason });
    }
    if found.is_none() {
        // With snooping, multicast would depend on a querier, which the network does not have.
        let add = format!("link add {name} address {GATEWAY_MAC} type bridge mcast_snooping 0");
        IP.run_batch(runner, attempt, &[add]).await?;
    }
    configure_bridge(&name).await?;

    // The gateway comes first, because dnsmasq names the primary address as the DHCP server.
    let mut addresses =
        vec![(spec.gateway.0, spec.subnet.prefix_len()), (own.ipv4, spec.subnet.prefix_len())];
    let mut routes = vec![(spec.subnet, own.ipv4)];
    if has_ipv6() {
        addresses.extend([spec.gateway6.0, own.ipv6, LINK_LOCAL_GATEWAY.into()].map(|ip| (ip, 64)));
        routes.push((spec.subnet6, own.ipv6));
    }
    let mut commands = vec![format!("link set {name} alias {alias} up")];
    let present = found.iter().flat_map(|bridge| &bridge.addr_info).filter_map(|info| info.local);
    if present.into_iter().any(|ip| addresses.iter().all(|(wanted, _)| *wanted != ip)) {
        commands.push(format!("address flush dev {name}"));
    }
    for (ip, prefix_len) in addresses {
        let flags = match ip {
            IpAddr::V4(_) => "noprefixroute",
            IpAddr::V6(ip) if ip.is_unicast_link_local() => "nodad",
            IpAddr::V6(_) => "nodad noprefixroute",
        };
        commands.push(format!("address replace {ip}/{prefix_len} dev {name} {flags}"));
    }
    for (subnet, source) in routes {
        commands.push(format!("route replace {subnet} dev {name} src {source}"));
    }
    IP.run_batch(runner, attempt, &commands).await
}

async fn configure_bridge(name: &str) -> Result<(), HvError> {
    set_sysctl(&format!("ipv4/conf/{name}/forwarding"), "1").await?;
    // Guests need not learn which other addresses the node has.
    set_sysctl(&format!("ipv4/conf/{name}/arp_ignore"), "1").await?;
    if has_ipv6() {
        // A guest must not become the node's router. All nodes have the gateway's addresses, so
        // duplicate address detection would fail.
        let settings = [
            ("accept_ra", "0"),
            ("accept_dad", "0"),
            ("addr_gen_mode", "1"),
            ("disable_ipv6", "0"),
        ];
        for (setting, value) in settings {
            set_sysctl(&format!("ipv6/conf/{name}/{setting}"), value).await?;
        }
    }
    Ok(())
}

async fn ensure_tunnel(
    runner: &dyn CommandRunner,
    spec: &NetworkSpec,
    own: &Endpoint,
    local: IpAddr,
) -> Result<(), HvError> {
    let name = spec.vni.tunnel_name();
    let bridge = spec.vni.bridge_name();
    let mut commands = Vec::new();
    let found = find(runner, &name).await?;
    let is_current = found.as_ref().is_some_and(|tunnel| {
        tunnel.address == own.mac && tunnel.linkinfo.info_data.local == Some(local.to_string())
    });
    if !is_current {
        commands.extend(found.map(|_| format!("link delete {name}")));
        commands.push(format!(
            "link add {name} address {} type vxlan id {} local {local} dstport {VXLAN_PORT} \
             srcport {SOURCE_PORTS}",
            own.mac, spec.vni.0
        ));
    }
    let mtu = spec.options.mtu.map(|mtu| format!("mtu {mtu}")).unwrap_or_default();
    let attempt = "set up the network's tunnel, which needs UDP port 4789 and the module vxlan";
    IP.run_batch(runner, attempt, &commands).await?;
    disable_ipv6(&name).await?;
    let commands =
        [format!("link set {name} {mtu} master {bridge} up"), format!("link set {bridge} {mtu}")];
    IP.run_batch(runner, attempt, &commands).await
}

/// Gives the node the MAC address of each guest and node. It could not ask for those on other
/// nodes, because their replies go to the gateway's MAC address, and so to their own node.
async fn update_neighbors(
    runner: &dyn CommandRunner,
    topology: &Topology,
    spec: &NetworkSpec,
) -> Result<(), HvError> {
    let bridge = spec.vni.bridge_name();
    let mut wanted = BTreeMap::new();
    for member in &spec.members {
        wanted.extend(member.addresses.iter().map(|ip| (*ip, member.mac.clone())));
    }
    for other in topology.tunnel_peers().filter_map(|(node, _)| Endpoint::of(spec, node)) {
        wanted.extend([(other.ipv4, other.mac.clone()), (other.ipv6, other.mac)]);
    }
    wanted.retain(|ip, _| ip.is_ipv4() || has_ipv6());
    let mut commands = Vec::new();
    let args = ["neighbor", "show", "dev", &bridge, "nud", "permanent"];
    for Neighbor { dst, lladdr } in IP.list(runner, &args).await? {
        match wanted.get(&dst) {
            None => commands.push(format!("neighbor delete {dst} dev {bridge}")),
            mac if mac == lladdr.as_ref() => drop(wanted.remove(&dst)),
            Some(_) => {}
        }
    }
    for (ip, mac) in wanted {
        commands.push(format!("neighbor replace {ip} lladdr {mac} dev {bridge} nud permanent"));
    }
    IP.run_batch(runner, "update the neighbors of the network's bridge", &commands).await
}

/// Tells the tunnel where the nodes are, and where the guests are that have moved.
///
/// The entries of guests are dynamic, so the first frame of a guest that has migrated corrects them
/// at once, even without a master.
async fn update_forwarding_entries(
    runner: &dyn CommandRunner,
    topology: &Topology,
    spec: &NetworkSpec,
    previous: Option<&NetworkSpec>,
) -> Result<(), HvError> {
    let tunnel = spec.vni.tunnel_name();
    let peers: BTreeMap<_, _> = topology.tunnel_peers().collect();
    let peer_addresses: BTreeSet<_> = peers.values().copied().collect();
    let mut fixed = BTreeSet::new();
    for (node, address) in &peers {
        fixed.insert((FLOOD_MAC.to_owned(), *address));
        fixed.extend(Endpoint::of(spec, *node).map(|other| (other.mac, *address)));
    }
    let mut commands = Vec::new();
    for entry in BRIDGE.list::<ForwardingEntry>(runner, &["fdb", "show", "dev", &tunnel]).await? {
        let Some(dst) = entry.dst else { continue };
        let is_stale = if entry.state == "permanent" {
            !fixed.remove(&(entry.mac.clone(), dst))
        } else {
            !peer_addresses.contains(&dst)
        };
        if is_stale {
            commands.push(format!("fdb delete {} dev {tunnel} dst {dst} self", entry.mac));
        }
    }
    for (mac, dst) in fixed {
        let verb = if mac == FLOOD_MAC { "append" } else { "replace" };
        commands.push(format!("fdb {verb} {mac} dev {tunnel} dst {dst} self permanent"));
    }
    // Without the previous spec, the kernel may know better than this one.
    if let Some(previous) = previous {
        let known: BTreeSet<_> = previous.members.iter().map(|old| (&old.mac, old.node)).collect();
        for member in spec.members.iter().filter(|new| !known.contains(&(&new.mac, new.node))) {
            if let Some(dst) = peers.get(&member.node) {
                commands.push(format!(
                    "fdb replace {} dev {tunnel} dst {dst} self dynamic",
                    member.mac
                ));
            }
        }
    }
    BRIDGE.run_batch(runner, "update the network's tunnel", &commands).await
}

/// Removes the interfaces of a network, with their addresses, routes and entries.
pub(super) async fn remove(
    runner: &dyn CommandRunner,
    topology: &Topology,
    vni: Vni,
) -> Result<(), HvError> {
    let owner = find(runner, &vni.bridge_name()).await?.and_then(|bridge| bridge.ifalias);
    if owner.is_some_and(|owner| owner != alias(topology)) {
        return Ok(());
    }
    let names = [vni.tunnel_name(), vni.bridge_name()].into_iter().filter(|name| exists(name));
    let commands: Vec<_> = names.map(|name| format!("link delete {name}")).collect();
    IP.run_batch(runner, "remove the network's interfaces", &commands).await
}
