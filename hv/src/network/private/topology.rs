//! What a node knows about the private networks, and the addresses that follow from it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::path::PathBuf;

use gantry_model::config::private_network::node_address6;
use gantry_model::ids::{NetworkUuid, NodeUuid};
use gantry_model::messages::NetworkSpec;
use serde::{Deserialize, Serialize};

/// The name of the file in the state directory that holds the [`Topology`] as JSON.
pub const TOPOLOGY_FILE: &str = "networks.json";

/// The source of the router advertisements, on every node.
pub(super) const LINK_LOCAL_GATEWAY: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);

/// The MAC address of the gateway in all networks and on all nodes, so that a guest's ARP cache is
/// still right after a migration.
pub(super) const GATEWAY_MAC: &str = "06:67:00:00:00:01";

/// The private networks of one node. It stores this, so that it needs no master after a reboot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topology {
    /// The node itself.
    pub node: NodeUuid,
    /// All nodes of the cluster, including this one.
    pub peers: BTreeMap<NodeUuid, Peer>,
    /// The networks that must exist.
    pub networks: BTreeMap<NetworkUuid, NetworkSpec>,
}

/// The addresses of a node outside the private networks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The address of its daemon; `None` if its name has never resolved.
    pub address: Option<IpAddr>,
    /// Whether tunnels lead to `address`.
    pub has_tunnels: bool,
    /// Its secondary IP, and the master IP.
    pub configured_addresses: Vec<IpAddr>,
    /// The addresses of its interfaces.
    pub reported_addresses: Vec<IpAddr>,
}

/// A node's own place in one network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Endpoint {
    pub(super) ipv4: IpAddr,
    pub(super) ipv6: IpAddr,
    /// The address of its VXLAN interface.
    pub(super) mac: String,
}

impl Endpoint {
    pub(super) fn of(spec: &NetworkSpec, node: NodeUuid) -> Option<Self> {
        let address = *spec.node_addresses.get(&node)?;
        let IpAddr::V4(ipv4) = address.0 else { return None };
        let [a, b, c, d] = ipv4.octets();
        Some(Self {
            ipv4: address.0,
            ipv6: node_address6(spec.subnet6, address).0,
            mac: format!("06:67:{a:02x}:{b:02x}:{c:02x}:{d:02x}"),
        })
    }
}

impl Topology {
    /// A node without private networks.
    #[must_use]
    pub fn empty(node: NodeUuid) -> Self {
        Self { node, peers: BTreeMap::new(), networks: BTreeMap::new() }
    }

    /// The address at which this node's tunnels end.
    pub(super) fn local_address(&self) -> Option<IpAddr> {
        self.peers.get(&self.node)?.address
    }

    /// The other nodes to which a tunnel leads. One VXLAN interface has only one address family.
    pub(super) fn tunnel_peers(&self) -> impl Iterator<Item = (NodeUuid, IpAddr)> {
        let local = self.local_address();
        let others =
            self.peers.iter().filter(|(node, peer)| **node != self.node && peer.has_tunnels);
        others.filter_map(move |(node, peer)| {
            let address = peer.address?;
            (address.is_ipv4() == local?.is_ipv4()).then_some((*node, address))
        })
    }

    /// Distinguishes this node's tables and files from those of another daemon on the machine.
    pub(super) fn short_id(&self) -> String {
        self.node.0.simple().to_string()[..8].to_owned()
    }

    /// The directory for what ends with a reboot. dnsmasq cannot read the state directory.
    pub(super) fn run_dir(&self) -> PathBuf {
        PathBuf::from(format!("/run/gantry-networks-{}", self.short_id()))
    }
}
