//! Networks and firewall rule sets.

use std::num::NonZeroU16;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A network from which interfaces get their addresses and their link.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Network {
    pub name: String,
    pub uuid: Uuid,
    pub subnet: Option<String>,
    pub gateway: Option<String>,
    pub subnet6: Option<String>,
    pub gateway6: Option<String>,
    pub name_servers: Vec<String>,
    pub search_domains: Vec<String>,
    pub mtu: Option<u32>,
    pub free_addresses: u64,
    /// Addresses, or ranges `FIRST-LAST`, that no instance gets. Gantry adds those of the nodes.
    pub reserved: Vec<String>,
    /// They apply to all of its interfaces, in this order.
    pub rule_sets: Vec<String>,
    /// Members do not see them.
    pub connections: Vec<Connection>,
    /// Whether Gantry itself provides it on every node, with DHCP, DNS and NAT.
    pub is_private: bool,
    /// The DNS domain of the guests in a private network.
    pub domain: Option<String>,
    /// If set, only this project's instances can be in the network.
    pub project: Option<String>,
    /// Members see them only if their project owns the network.
    pub forwards: Vec<Forward>,
}

/// A port of the nodes that leads to an instance in a private network.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Forward {
    pub protocol: PortProtocol,
    pub port: NonZeroU16,
    pub instance: String,
    pub guest_port: NonZeroU16,
    /// Whether the guest sees the client's address. Only its own node then forwards the port.
    pub keeps_source: bool,
}

/// Forwards a port of the nodes to an instance's first interface in a private network.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewForward {
    /// The default is `tcp`.
    pub protocol: Option<PortProtocol>,
    pub port: NonZeroU16,
    pub instance: String,
    /// The default is `port`.
    pub guest_port: Option<NonZeroU16>,
    /// Shows the guest the client's address. Only its own node then forwards the port.
    #[serde(default)]
    pub keeps_source: bool,
}

/// The protocols whose ports can be forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PortProtocol {
    Tcp,
    Udp,
}

/// How the nodes of a group reach a network.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Connection {
    pub group: String,
    pub mode: LinkMode,
    pub link: String,
    #[serde(default)]
    pub vlan: String,
}

/// How an interface is connected on its node. `private` comes with a private network, and `user` is
/// user-mode networking; a new connection can have neither.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LinkMode {
    Bridged,
    Routed,
    Openvswitch,
    Private,
    User,
    Sriov,
}

/// Lets the instances of a group use a network.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewConnection {
    pub mode: LinkMode,
    /// The bridge, switch, routing table, or pool of virtual functions.
    pub link: String,
    #[serde(default)]
    pub vlan: String,
}

/// A network. Unless it is private, instances can use it once it is connected to their group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewNetwork {
    pub name: String,
    /// Gantry then provides it on every node. It only takes the subnets, `mtu`, `project` and
    /// `rule_sets`, and needs none of them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_private: bool,
    /// The project whose instances alone may use a private network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// Such as `192.0.2.0/24`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subnet: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subnet6: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway6: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name_servers: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub search_domains: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u32>,
    /// Addresses, or ranges `FIRST-LAST`, that no instance gets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reserved: Vec<String>,
    /// They apply to all of its interfaces, in this order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_sets: Option<Vec<String>>,
    /// The node groups whose instances can use it. A private network has all of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connections: Option<Vec<Connection>>,
}

/// Changes to a network. The text `none` removes an address or a subnet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NetworkPatch {
    pub gateway: Option<String>,
    pub subnet6: Option<String>,
    pub gateway6: Option<String>,
    pub name_servers: Option<Vec<String>>,
    pub search_domains: Option<Vec<String>>,
    /// 0 leaves it to the guests.
    pub mtu: Option<u32>,
    pub add_reserved: Vec<String>,
    pub remove_reserved: Vec<String>,
    pub rule_sets: Option<Vec<String>>,
}

/// Firewall rules. The first that matches decides; other incoming connections are dropped.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RuleSet {
    pub name: String,
    pub rules: Vec<Rule>,
}

/// Replaces the rules of a set.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RuleSetPatch {
    pub rules: Vec<Rule>,
}

/// A firewall rule. A field that is null matches everything.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    pub direction: Direction,
    pub action: RuleAction,
    /// `tcp`, `udp`, `icmp` or a number.
    pub protocol: Option<String>,
    /// The destination, such as `22` or `8000-8080`.
    pub ports: Option<String>,
    /// The subnet of the other side.
    pub peer: Option<String>,
}

/// As the guest sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Direction {
    In,
    Out,
}

/// What happens to a packet that matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RuleAction {
    Accept,
    Drop,
}
