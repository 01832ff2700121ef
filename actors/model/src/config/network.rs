//! Networks: subnets from which NICs get their addresses.
//!
//! The state has an index of the addresses that instances use. Each node group stores how its nodes
//! connect to a network.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::addresses::{Address, AddressError, AddressRange, AddressSet, Subnet};
use super::cloud_init::NAME_SERVERS_MAX;
use super::network_options::{MTUS, NetworkOptions, SEARCH_DOMAINS_MAX};
use super::private_network::{PrivateNetwork, node_address6};
use crate::ids::{NetworkUuid, Serial};
use crate::names::NetworkName;
use crate::text::as_text;
use crate::units::Timestamp;

/// Maximum number of ranges in the pools, and in the reservations, of a network. A lower limit
/// rejects many scattered reservations; a higher one makes each change a large log entry.
pub const RANGES_MAX: usize = 4_096;

/// A network as configured.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Network {
    /// Never changes.
    pub uuid: NetworkUuid,
    pub name: NetworkName,
    /// The IPv4 subnet. It never changes; a network need not have any subnet.
    pub subnet: Option<Subnet>,
    /// May be outside the subnet, as is common with rented servers.
    pub gateway: Option<Address>,
    pub subnet6: Option<Subnet>,
    /// May be outside the subnet, because routers are often known by a link-local address.
    pub gateway6: Option<Address>,
    /// Replaces the cluster's prefix for new interfaces.
    pub mac_prefix: Option<MacPrefix>,
    #[serde(default)]
    pub options: NetworkOptions,
    /// Where `ip=pool` takes addresses from. A subnet without any range is used as a whole.
    pub pools: AddressSet,
    /// Addresses that belong to something other than an instance.
    pub reserved: AddressSet,
    /// The firewall rule sets of all NICs in the network, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rule_sets: Vec<crate::names::RuleSetName>,
    /// Set if Gantry itself provides the network on every node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub private: Option<PrivateNetwork>,
    pub ctime: Timestamp,
    pub mtime: Timestamp,
    pub serial: Serial,
    /// Tags, sorted.
    pub tags: Vec<String>,
}

/// Why a network is not valid. Each message begins with the field of the opcode.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NetworkError {
    #[error("network: {0} must be an IPv4 subnet with a prefix from /8 to /30")]
    Subnet(Subnet),
    #[error("network6: {0} must be an IPv6 subnet with a prefix from /32 to /126")]
    Subnet6(Subnet),
    #[error("gateway: {0} is not the IPv4 address of a host")]
    Gateway(Address),
    #[error("gateway: the network has no IPv4 subnet")]
    GatewayWithoutSubnet,
    #[error("gateway6: {0} is not an IPv6 address")]
    Gateway6(Address),
    #[error("{0}: {1} is not in a subnet of the network")]
    Outside(&'static str, AddressRange),
    #[error("{0}: a network can have at most {RANGES_MAX} separate ranges")]
    TooMany(&'static str),
    #[error("name_servers: a network can have at most {NAME_SERVERS_MAX}")]
    TooManyNameServers,
    #[error("search_domains: a network can have at most {SEARCH_DOMAINS_MAX}")]
    TooManySearchDomains,
    #[error("search_domains: {0:?} is not a domain such as example.com")]
    SearchDomain(String),
    #[error("mtu: {0} is not from {min} to {max} bytes", min = MTUS.start(), max = MTUS.end())]
    Mtu(u32),
}

impl Network {
    /// The IPv4 subnet, or the IPv6 subnet of an IPv6-only network.
    #[must_use]
    pub fn main_subnet(&self) -> Option<Subnet> {
        self.subnet.or(self.subnet6)
    }

    /// Whether the range lies within one of the network's subnets.
    #[must_use]
    pub fn covers(&self, range: impl Into<AddressRange>) -> bool {
        let range = range.into();
        self.subnet.iter().chain(&self.subnet6).any(|subnet| subnet.range().covers(range))
    }

    /// The reserved ranges, without the two addresses that every IPv4 subnet has to reserve.
    #[must_use]
    pub fn reserved_ranges(&self) -> Vec<AddressRange> {
        let mut reserved = self.reserved.clone();
        if let Some(range) = self.subnet.map(Subnet::range) {
            reserved.remove(range.first().into());
            reserved.remove(range.last().into());
        }
        reserved.ranges().to_vec()
    }

    /// Addresses that no interface may get: the reserved ones, the gateways, the anycast
    /// address of IPv6 routers (RFC 4291), and those of the nodes in a private network.
    #[must_use]
    pub fn external_addresses(&self) -> AddressSet {
        let anycast = self.subnet6.map(|subnet| subnet.range().first());
        let fixed = [self.gateway, self.gateway6, anycast].into_iter().flatten();
        let mut external = self.reserved.clone();
        external.extend(fixed.filter(|address| self.covers(*address)));
        for address in self.private.iter().flat_map(|private| private.node_addresses.values()) {
            external.insert(*address);
            external.extend(self.subnet6.map(|subnet| node_address6(subnet, *address)));
        }
        external
    }

    /// The addresses that `ip=pool` chooses from in one of the network's subnets, including those
    /// already used by instances.
    #[must_use]
    pub fn allocatable_addresses(&self, subnet: Subnet) -> AddressSet {
        let pools = self.pools.ranges().iter().copied();
        let mut addresses = AddressSet::default();
        addresses.extend(pools.filter(|pool| subnet.range().covers(*pool)));
        if addresses.ranges().is_empty() {
            addresses.insert(subnet.range());
        }
        for range in self.external_addresses().ranges() {
            addresses.remove(*range);
        }
        addresses
    }

    /// Checks that the subnets, gateways, options, pools and reservations are consistent.
    ///
    /// # Errors
    /// A [`NetworkError`] for the first invalid field.
    pub fn check(&self) -> Result<(), NetworkError> {
        self.options.check()?;
        let fits = |net: &Subnet| net.is_ipv4() && (8..=30).contains(&net.prefix_len());
        if let Some(subnet) = self.subnet.filter(|subnet| !fits(subnet)) {
            return Err(NetworkError::Subnet(subnet));
        }
        let fits = |net: &Subnet| !net.is_ipv4() && (32..=126).contains(&net.prefix_len());
        if let Some(subnet) = self.subnet6.filter(|subnet| !fits(subnet)) {
            return Err(NetworkError::Subnet6(subnet));
        }
        if let Some(gateway) = self.gateway.filter(|ip| !is_ipv4_host(ip.0)) {
            return Err(NetworkError::Gateway(gateway));
        }
        if self.gateway.is_some() && self.subnet.is_none() {
            return Err(NetworkError::GatewayWithoutSubnet);
        }
        if let Some(gateway) = self.gateway6.filter(|ip| ip.0.is_ipv4()) {
            return Err(NetworkError::Gateway6(gateway));
        }
        for (field, set) in [("pools", &self.pools), ("reserved_ips", &self.reserved)] {
            if set.ranges().len() > RANGES_MAX {
                return Err(NetworkError::TooMany(field));
            }
            if let Some(range) = set.ranges().iter().find(|range| !self.covers(**range)) {
                return Err(NetworkError::Outside(field, *range));
            }
        }
        Ok(())
    }

    /// The environment variables for hooks and interface scripts. Unset values are left out.
    #[must_use]
    pub fn script_variables(&self) -> BTreeMap<String, String> {
        let variables = [
            ("NAME", Some(self.name.to_string())),
            ("UUID", Some(self.uuid.to_string())),
            ("SUBNET", self.subnet.map(|subnet| subnet.to_string())),
            ("GATEWAY", self.gateway.map(|gateway| gateway.to_string())),
            ("SUBNET6", self.subnet6.map(|subnet| subnet.to_string())),
            ("GATEWAY6", self.gateway6.map(|gateway| gateway.to_string())),
            ("MAC_PREFIX", self.mac_prefix.map(|prefix| prefix.to_string())),
            ("NAME_SERVERS", join_words(&self.options.name_servers)),
            ("SEARCH_DOMAINS", join_words(&self.options.search_domains)),
            ("MTU", self.options.mtu.map(|mtu| mtu.to_string())),
            ("TAGS", Some(self.tags.join(" "))),
        ];
        variables
            .into_iter()
            .filter_map(|(name, value)| Some((format!("NETWORK_{name}"), value?)))
            .collect()
    }
}

fn is_ipv4_host(ip: IpAddr) -> bool {
    let IpAddr::V4(ip) = ip else { return false };
    !(ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || ip.is_broadcast())
}

/// Joins values with spaces; `None` if there are none.
fn join_words(values: &[impl ToString]) -> Option<String> {
    let words: Vec<String> = values.iter().map(ToString::to_string).collect();
    (!words.is_empty()).then(|| words.join(" "))
}

/// The first three bytes of generated MAC addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct MacPrefix([u8; 3]);

impl FromStr for MacPrefix {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let byte = |part: &str| {
            let is_hex = part.len() == 2 && part.bytes().all(|b| b.is_ascii_hexdigit());
            u8::from_str_radix(part, 16).ok().filter(|_| is_hex)
        };
        match text.split(':').map(byte).collect::<Option<Vec<u8>>>().as_deref() {
            // An odd first byte marks a multicast address.
            Some(&[a, b, c]) if a % 2 == 0 => Ok(Self([a, b, c])),
            _ => Err(AddressError::new(
                text,
                "three hexadecimal bytes separated by colons, with an even first byte",
            )),
        }
    }
}

impl fmt::Display for MacPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}")
    }
}

/// A new value, or the word `none` to remove the old one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct OrNone<T>(pub Option<T>);

impl<T: FromStr> FromStr for OrNone<T> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Self, T::Err> {
        if text.eq_ignore_ascii_case("none") {
            return Ok(Self(None));
        }
        Ok(Self(Some(text.parse()?)))
    }
}

impl<T: fmt::Display> fmt::Display for OrNone<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(value) => value.fmt(f),
            None => f.pad("none"),
        }
    }
}

as_text!(MacPrefix, OrNone<Address>, OrNone<Subnet>, OrNone<MacPrefix>, OrNone<NetworkName>);
