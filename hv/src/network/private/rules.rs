//! The nftables tables that isolate the private networks and translate their addresses.
//!
//! The fixed chains are in the `.nft` files. Only typed values are formatted.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::{IpAddr, SocketAddr};

use gantry_host::CommandRunner;
use gantry_model::config::private_network::VXLAN_PORT;
use gantry_model::messages::NetworkSpec;

use super::diagnosis::PROBE_PORT;
use super::forwarding::Guard;
use super::tools::NFT;
use super::topology::{Endpoint, GATEWAY_MAC, LINK_LOCAL_GATEWAY, Topology};
use crate::error::HvError;

/// What the names of all tables of Gantry begin with.
pub(super) const TABLE_PREFIX: &str = "gantry_";

const FAMILIES: [&str; 2] = ["inet", "bridge"];

/// The rules of all private networks of a node.
pub(super) struct Rules {
    table: String,
    /// Input for `nft -f` that replaces the tables, or only removes them if there is no network.
    script: String,
    /// Identifies the rules.
    version: String,
}

/// The content of one table.
#[derive(Hash)]
struct Table {
    chains: String,
    /// By the name of the set or map.
    elements: BTreeMap<String, BTreeSet<String>>,
}

impl Table {
    fn new(chains: &str) -> Self {
        Self { chains: chains.to_owned(), elements: BTreeMap::new() }
    }

    fn add(&mut self, set: &str, element: String) {
        self.elements.entry(set.to_owned()).or_default().insert(element);
    }

    /// Adds an element to the one of two sets that has the family of `address`.
    fn add_for(&mut self, set: &str, address: IpAddr, element: impl ToString) {
        let version = if address.is_ipv4() { 4 } else { 6 };
        self.add(&format!("{set}{version}"), element.to_string());
    }

    fn add_chain(&mut self, name: &str, rules: &[String]) {
        self.chains += &format!("  chain {name} {{\n    {}\n  }}\n", rules.join("\n    "));
    }
}

impl Rules {
    pub(super) fn new(topology: &Topology, guard: &Guard) -> Self {
        let mut tables = [inet_table(topology, guard), bridge_table(topology)];
        let mut hasher = DefaultHasher::new();
        tables.hash(&mut hasher);
        let version = format!("{:016x}", hasher.finish());
        let table = format!("{TABLE_PREFIX}net_{}", topology.short_id());

        let vnis: Vec<_> = topology.networks.values().map(|spec| spec.vni.0.to_string()).collect();
        let mut script = String::new();
        if !vnis.is_empty() {
            script += &format!("define vnis = {{ {} }}\n", vnis.join(", "));
            script +=
                &format!("define vxlan_port = {VXLAN_PORT}\ndefine probe_port = {PROBE_PORT}\n");
            script += &format!("define gateway_mac = {GATEWAY_MAC}\n");
        }
        for (family, content) in FAMILIES.into_iter().zip(&mut tables) {
            let name = format!("{family} {table}");
            // Only a table that exists can be deleted.
            script += &format!("table {name}\ndelete table {name}\n");
            if vnis.is_empty() {
                continue;
            }
            content.add_chain("version", &[format!("counter comment \"{version}\"")]);
            script += &format!("table {name} {{\n{}}}\n", content.chains);
            for (set, elements) in &content.elements {
                let elements = Vec::from_iter(elements.iter().cloned()).join(", ");
                script += &format!("add element {name} {set} {{ {elements} }}\n");
            }
        }
        Self { table, script, version }
    }

    /// Whether the kernel has these rules. A host's firewall removes them when it is reloaded.
    pub(super) async fn are_loaded(&self, runner: &dyn CommandRunner) -> bool {
        for family in FAMILIES {
            let args = ["--terse", "list", "chain", family, &self.table, "version"];
            let listed = NFT.run(runner, "list the rules of the private networks", &args).await;
            if !listed.is_ok_and(|text| text.contains(&self.version)) {
                return false;
            }
        }
        true
    }

    /// Replaces the tables in one transaction.
    pub(super) async fn load(&self, runner: &dyn CommandRunner) -> Result<(), HvError> {
        let attempt = "load the rules of the private networks";
        NFT.run_with_input(runner, attempt, &["-f", "-"], &self.script).await.map(drop)
    }
}

fn inet_table(topology: &Topology, guard: &Guard) -> Table {
    let mut table = Table::new(include_str!("inet.nft"));
    for peer in topology.peers.values() {
        let others = peer.configured_addresses.iter().chain(&peer.reported_addresses);
        for address in peer.address.iter().chain(others) {
            table.add_for("nodes", *address, address);
        }
    }
    for (_, address) in topology.tunnel_peers() {
        table.add_for("peers", address, address);
    }
    let mut forwards = Forwards::default();
    for spec in topology.networks.values() {
        let bridge = format!("\"{}\"", spec.vni.bridge_name());
        table.add("bridges", bridge.clone());
        table.add("same_bridge", format!("{bridge} . {bridge}"));
        table.add("subnets4", spec.subnet.to_string());
        table.add("subnets6", spec.subnet6.to_string());
        let Some(own) = Endpoint::of(spec, topology.node) else { continue };
        for ip in [spec.gateway.0, spec.gateway6.0, LINK_LOCAL_GATEWAY.into(), own.ipv4, own.ipv6] {
            table.add_for("own", ip, format!("{bridge} . {ip}"));
        }
        forwards.add_network(topology, spec, &own);
    }
    table.add_chain("forwards", &forwards.destination_rules);
    table.add_chain("forwarded", &forwards.source_rules);
    forwards.filter_rules.push("drop".to_owned());
    table.add_chain("current_forwards", &forwards.filter_rules);
    table.add_chain("between_uplinks", &guard.rules());
    table
}

/// The NAT rules of the forwarded ports.
#[derive(Default)]
struct Forwards {
    destination_rules: Vec<String>,
    source_rules: Vec<String>,
    /// Accept the translated packets.
    filter_rules: Vec<String>,
}

impl Forwards {
    fn add_network(&mut self, topology: &Topology, spec: &NetworkSpec, own: &Endpoint) {
        for forward in &spec.forwards {
            let member = spec.members.iter().find(|member| member.instance == forward.instance);
            let Some(member) = member else { continue };
            // Replies leave through the guest's node, so only that one can keep the source. The
            // others still forward for their own guests, which cannot reach any node.
            let keeps_source = forward.keeps_source && member.node == topology.node;
            let inputs =
                if forward.keeps_source && !keeps_source { "iifname @bridges" } else { "" };
            let transport = forward.port.transport;
            let port = forward.port.number;
            for address in &member.addresses {
                let (family, version, subnet, source) = match address {
                    IpAddr::V4(_) => ("ip", "ipv4", spec.subnet, own.ipv4),
                    IpAddr::V6(_) => ("ip6", "ipv6", spec.subnet6, own.ipv6),
                };
                let target = SocketAddr::new(*address, forward.guest_port.get());
                self.destination_rules.push(format!(
                    "{inputs} meta nfproto {version} {transport} dport {port} dnat {family} to \
                     {target}"
                ));
                self.filter_rules.push(format!(
                    "{family} daddr {address} {transport} dport {} ct original proto-dst {port} \
                     accept",
                    forward.guest_port
                ));
                // The guest would answer a client in its own network directly, past the NAT.
                let clients =
                    if keeps_source { format!("{family} saddr {subnet}") } else { String::new() };
                self.source_rules.push(format!(
                    "{family} daddr {address} {clients} meta l4proto {transport} ct original \
                     proto-dst {port} snat {family} to {source}"
                ));
            }
        }
    }
}

fn bridge_table(topology: &Topology) -> Table {
    let mut table = Table::new(include_str!("bridge.nft"));
    for spec in topology.networks.values() {
        let tunnel = format!("\"{}\"", spec.vni.tunnel_name());
        table.add("tunnels", tunnel.clone());
        for ip in [spec.gateway.0, spec.gateway6.0, LINK_LOCAL_GATEWAY.into()] {
            table.add_for("gateways", ip, ip);
        }
        if let Some(own) = Endpoint::of(spec, topology.node) {
            table.add("own_macs", format!("{tunnel} : {}", own.mac));
        }
        for other in topology.tunnel_peers().filter_map(|(node, _)| Endpoint::of(spec, node)) {
            for ip in [other.ipv4, other.ipv6] {
                table.add_for("nodes", ip, format!("{ip} : {}", other.mac));
            }
        }
    }
    table
}
