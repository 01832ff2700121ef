//! Private networks: a bridge on every node, joined by VXLAN, with DHCP, DNS and NAT.
//!
//! `docs/design/networks.md` explains the design.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::num::NonZeroU16;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{Address, AddressError, NicMode, NicParams, Subnet};
use crate::ids::{InstanceUuid, NodeUuid};
use crate::names::ProjectName;
use crate::text::as_text;

/// Maximum number of private networks. Each one costs every node a dnsmasq and two interfaces.
pub const PRIVATE_NETWORKS_MAX: usize = 64;

/// Maximum number of forwarded ports of one network. The first packet of each connection to a node
/// is compared with all of them.
pub const FORWARDS_MAX: usize = 256;

/// The UDP port of the tunnels (RFC 7348).
pub const VXLAN_PORT: u16 = 4789;

/// What the names of all bridges begin with, so that one rule of a host's firewall matches them.
pub const BRIDGE_PREFIX: &str = "gantry";

/// Whether this is the name of a private network's bridge.
#[must_use]
pub fn is_private_bridge(name: &str) -> bool {
    let is_vni = |digits: &str| digits.len() == 6 && u32::from_str_radix(digits, 16).is_ok();
    name.strip_prefix(BRIDGE_PREFIX).is_some_and(is_vni)
}

/// The bytes that a tunnel adds to a packet: Ethernet, VXLAN, UDP and the nodes' IP header.
#[must_use]
pub fn tunnel_overhead(node_address: IpAddr) -> u32 {
    if node_address.is_ipv4() { 50 } else { 70 }
}

/// What a network has in addition if it is private.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PrivateNetwork {
    /// Never changes.
    pub vni: Vni,
    /// The DNS domain of the guests' names. It stays when the network is renamed.
    pub domain: String,
    /// If set, only this project's instances can be in the network.
    pub project: Option<ProjectName>,
    /// The IPv4 address from which each node talks to guests on any node. The gateway's address
    /// cannot serve for that, because all nodes have it. The state machine maintains this map.
    pub node_addresses: BTreeMap<NodeUuid, Address>,
    /// Sorted by the port of the nodes.
    pub forwards: Vec<PortForward>,
}

impl PrivateNetwork {
    /// How every node group is connected to the network.
    #[must_use]
    pub fn connection(&self) -> NicParams {
        NicParams { mode: NicMode::Private, link: self.vni.bridge_name(), vlan: String::new() }
    }
}

/// A node's IPv6 address in a private network: the prefix, followed by its IPv4 address.
#[must_use]
pub fn node_address6(subnet6: Subnet, address: Address) -> Address {
    match (subnet6.range().first().0, address.0) {
        (IpAddr::V6(prefix), IpAddr::V4(host)) => {
            Address(Ipv6Addr::from_bits(prefix.to_bits() | u128::from(host.to_bits())).into())
        }
        _ => address,
    }
}

/// The VXLAN network identifier, which has 24 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Vni(pub u32);

impl Vni {
    /// Makes an identifier from random bits. It is above those that are usually derived from VLANs.
    #[must_use]
    pub fn from_random(bits: u32) -> Self {
        Self(bits & 0x00ff_ffff | 0x0080_0000)
    }

    /// The name of the network's bridge on every node.
    #[must_use]
    pub fn bridge_name(self) -> String {
        format!("{BRIDGE_PREFIX}{:06x}", self.0)
    }

    /// The name of the network's VXLAN interface on every node.
    #[must_use]
    pub fn tunnel_name(self) -> String {
        format!("gvxlan{:06x}", self.0)
    }
}

/// The protocols whose ports can be forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Transport {
    Tcp,
    Udp,
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        })
    }
}

/// A port of the nodes, written as `80/tcp` or `53/udp`. A number alone means TCP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodePort {
    pub number: NonZeroU16,
    pub transport: Transport,
}

impl FromStr for NodePort {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let invalid = || AddressError::new(text, "a port from 1 to 65535, such as 8080 or 53/udp");
        let (number, transport) = match text.split_once('/') {
            None => (text, Transport::Tcp),
            Some((number, "tcp")) => (number, Transport::Tcp),
            Some((number, "udp")) => (number, Transport::Udp),
            Some(_) => return Err(invalid()),
        };
        Ok(Self { number: number.parse().map_err(|_| invalid())?, transport })
    }
}

impl fmt::Display for NodePort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.transport)
    }
}

as_text!(NodePort);

/// A port of the nodes that leads to an instance's first NIC in the network.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PortForward {
    pub port: NodePort,
    pub instance: InstanceUuid,
    pub guest_port: NonZeroU16,
    /// Whether the guest sees the client's address. Only its own node then forwards the port,
    /// because the replies leave through that node.
    pub keeps_source: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_without_a_protocol_is_tcp() {
        let normalize = |text: &str| text.parse::<NodePort>().ok().map(|port| port.to_string());
        assert_eq!(normalize("8080").as_deref(), Some("8080/tcp"));
        assert_eq!(normalize("53/udp").as_deref(), Some("53/udp"));
        for bad in ["", "0", "65536", "80/sctp", "80/", "/tcp"] {
            assert_eq!(normalize(bad), None, "{bad}");
        }
    }

    #[test]
    fn interface_names_fit_the_kernels_limit() {
        let vni = Vni::from_random(u32::MAX);
        assert_eq!([vni.bridge_name(), vni.tunnel_name()], ["gantryffffff", "gvxlanffffff"]);
    }
}
