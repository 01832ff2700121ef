//! Opcodes on networks. A network is identified by its name or UUID.

use std::num::NonZeroU16;

use super::declare::opcode;
use crate::config::private_network::NodePort;
use crate::config::{Address, AddressRange, MacPrefix, NicMode, OrNone, Subnet};
use crate::names::{GroupName, InstanceName, NetworkName, ProjectName};

opcode! {
    /// Creates a network. Unlike in Ganeti, it needs no IPv4 subnet.
    NetworkAdd(network_name) {
        network_name: NetworkName,
        /// The IPv4 subnet.
        network: Option<Subnet>,
        gateway: Option<Address>,
        /// The IPv6 subnet.
        network6: Option<Subnet>,
        gateway6: Option<Address>,
        mac_prefix: Option<MacPrefix>,
        /// Up to three. Not in Ganeti.
        name_servers: Vec<Address>,
        /// Up to six. Not in Ganeti.
        search_domains: Vec<String>,
        /// The MTU of guests in bytes; 0 leaves it to them. Not in Ganeti.
        mtu: Option<u32>,
        /// Addresses that no instance may get.
        add_reserved_ips: Vec<AddressRange>,
        /// Where `ip=pool` takes addresses from, if not from the whole subnet. Not in Ganeti.
        add_pools: Vec<AddressRange>,
        /// Reserve the addresses of the nodes and the master IP.
        conflicts_check: bool = true,
        tags: Vec<String>,
    }
}

opcode! {
    /// Creates a private network on all nodes. Not in Ganeti.
    NetworkCreate(network_name) {
        network_name: NetworkName,
        /// The IPv4 subnet; by default a /20 that no node routes.
        subnet: Option<Subnet>,
        /// The IPv6 subnet; by default a random unique local /64.
        subnet6: Option<Subnet>,
        /// The MTU of guests in bytes; by default what tunnels carry over an MTU of 1500.
        mtu: Option<u32>,
        /// The project whose instances alone may use the network.
        project: Option<ProjectName>,
    }
}

opcode! {
    /// Forwards a port of the nodes to an instance in a private network. Not in Ganeti.
    NetworkAddForward(network_name) {
        network_name: NetworkName,
        port: NodePort,
        instance_name: InstanceName,
        /// By default the same as `port`.
        guest_port: Option<NonZeroU16>,
        /// Show the guest the client's address, and forward only on the guest's node.
        keep_source: bool,
    }
}

opcode! {
    /// Stops forwarding a port of the nodes. Not in Ganeti.
    NetworkRemoveForward(network_name) {
        network_name: NetworkName,
        port: NodePort,
    }
}

opcode! {
    /// Removes a network that no group is connected to, or a private one that no instance uses.
    NetworkRemove(network_name) {
        network_name: NetworkName,
    }
    either {
        force: false,
    }
}

opcode! {
    /// Renames a network.
    NetworkRename(network_name) {
        network_name: NetworkName,
        /// Must not be in use.
        new_name: NetworkName,
    }
}

opcode! {
    /// Changes a network. Absent values stay; the word `none` removes one.
    NetworkSetParams(network_name) {
        network_name: NetworkName,
        gateway: Option<OrNone<Address>>,
        network6: Option<OrNone<Subnet>>,
        gateway6: Option<OrNone<Address>>,
        mac_prefix: Option<OrNone<MacPrefix>>,
        /// Replaces the list. Not in Ganeti.
        name_servers: Option<Vec<Address>>,
        /// Replaces the list. Not in Ganeti.
        search_domains: Option<Vec<String>>,
        /// The MTU of guests in bytes; 0 leaves it to them. Not in Ganeti.
        mtu: Option<u32>,
        add_reserved_ips: Vec<AddressRange>,
        remove_reserved_ips: Vec<AddressRange>,
        /// Not in Ganeti.
        add_pools: Vec<AddressRange>,
        /// Not in Ganeti. Interfaces keep the addresses that they have.
        remove_pools: Vec<AddressRange>,
    }
}

impl NetworkSetParams {
    /// Creates an opcode that requests no change yet.
    #[must_use]
    pub fn new(network_name: NetworkName) -> Self {
        Self {
            network_name,
            gateway: None,
            network6: None,
            gateway6: None,
            mac_prefix: None,
            name_servers: None,
            search_domains: None,
            mtu: None,
            add_reserved_ips: Vec::new(),
            remove_reserved_ips: Vec::new(),
            add_pools: Vec::new(),
            remove_pools: Vec::new(),
        }
    }
}

opcode! {
    /// Lets the instances of a node group use a network.
    NetworkConnect(network_name) {
        group_name: GroupName,
        network_name: NetworkName,
        network_mode: NicMode,
        network_link: String,
        network_vlan: String = String::new(),
        /// If the group is already connected, replace its mode, link and VLAN. Not in Ganeti.
        replace: bool,
        /// Refuse if a NIC in the group uses an address of the network without belonging to it.
        conflicts_check: bool = true,
    }
}

opcode! {
    /// Disconnects a node group whose instances do not use the network.
    NetworkDisconnect(network_name) {
        group_name: GroupName,
        network_name: NetworkName,
    }
}
