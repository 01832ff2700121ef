//! How the master keeps the private networks of a node equal to the configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use gantry_wire::ActorPath;
use serde::{Deserialize, Serialize};

use crate::config::private_network::{PortForward, Vni};
use crate::config::{Address, NetworkOptions, Subnet};
use crate::errors::Fault;
use crate::ids::{InstanceUuid, MasterTerm, NetworkUuid, NodeUuid, Revision};
use crate::names::{InstanceName, NetworkName};

/// `/node/<uuid>/networks`: the actor that sets up the private networks of a node.
#[must_use]
pub fn networks_path(node: NodeUuid) -> ActorPath {
    crate::rpc::calls::path(&format!("/node/{node}/networks"))
}

/// Tells a node which private networks exist, and sends what it lacks according to its last reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SyncNetworks {
    /// Refused if older than the highest master term that the node has seen.
    pub term: MasterTerm,
    /// A message with a lower revision than an earlier one of its term changes nothing.
    pub revision: Revision,
    /// The node removes all other networks.
    pub networks: BTreeSet<NetworkUuid>,
    /// All nodes of the cluster, including the receiver.
    pub peers: Option<Versioned<Vec<NetworkPeer>>>,
    /// One network. With more, the size of a message would have no useful limit.
    pub network: Option<Versioned<NetworkSpec>>,
}

/// A value with the master's hash of it, which the node only stores and returns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Versioned<T> {
    pub version: u64,
    pub value: T,
}

/// A node, as the private networks see it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NetworkPeer {
    pub node: NodeUuid,
    /// The name or IP address at which its daemon listens. Its tunnels end there too.
    pub host: String,
    /// False for a node that is offline or runs no guests.
    pub has_tunnels: bool,
    /// Its secondary IP, and the master IP.
    pub configured_addresses: Vec<IpAddr>,
    /// The addresses that it has reported. `None` if this master has not heard them yet; the
    /// receiver then keeps those that it knows.
    pub reported_addresses: Option<Vec<IpAddr>>,
}

/// Everything that a node needs to provide one private network. All nodes get the same.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NetworkSpec {
    pub uuid: NetworkUuid,
    pub name: NetworkName,
    pub vni: Vni,
    /// The DNS domain of the guests' names.
    pub domain: String,
    pub subnet: Subnet,
    pub gateway: Address,
    pub subnet6: Subnet,
    pub gateway6: Address,
    /// What DHCP tells the guests. The MTU is always set.
    pub options: NetworkOptions,
    pub node_addresses: BTreeMap<NodeUuid, Address>,
    /// The NICs in the network: those of the oldest instance first, each instance's in order.
    pub members: Vec<NetworkMember>,
    pub forwards: Vec<PortForward>,
}

/// A NIC in a private network.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NetworkMember {
    pub instance: InstanceUuid,
    pub name: InstanceName,
    /// The instance's primary node.
    pub node: NodeUuid,
    pub mac: String,
    /// At most one of each family, IPv4 first.
    pub addresses: Vec<IpAddr>,
}

/// What a node has after a [`SyncNetworks`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NetworksStatus {
    /// The version of its list of peers.
    pub peers: Option<u64>,
    /// The version of each network that it has stored.
    pub networks: BTreeMap<NetworkUuid, u64>,
    /// Why it could not set up or remove a network. It keeps trying.
    pub failures: Vec<String>,
    /// The machine's own addresses, which guests must not reach.
    pub addresses: Vec<IpAddr>,
}

super::messages! {
    SyncNetworks = "node.sync-networks", Consensus, Result<NetworksStatus, Fault>;
}
