//! Decides which addresses of a network an instance can have.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use gantry_engine::state::ClusterState;
use gantry_model::config::{Address, Defaults, Instance, Network, Nic, Subnet};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, NetworkUuid};
use gantry_model::names::InstanceName;

use crate::network::overlaps::{find_user_on_link, list_overlapping};
use crate::wrong_input;

/// The context for choosing and checking the addresses of one instance.
pub(crate) struct AddressRules<'a> {
    pub(crate) state: &'a ClusterState,
    /// The defaults of its node group, which decide the link of each network.
    pub(crate) defaults: Defaults<'a>,
    /// `None` for a new instance.
    pub(crate) instance: Option<InstanceUuid>,
    pub(crate) conflicts_check: bool,
}

impl AddressRules<'_> {
    /// Returns the other networks that could give out addresses of `network` on its link.
    fn overlapping(&self, network: &Network) -> Vec<NetworkUuid> {
        let Some((group, link)) = self.defaults.group.zip(self.defaults.connection(network.uuid))
        else {
            return Vec::new();
        };
        let overlapping = list_overlapping(self.state, network, group, link);
        overlapping.into_iter().map(|(other, _)| other.uuid).collect()
    }

    /// Whether another instance has the address in one of these networks, or is about to get it.
    fn is_taken_in(&self, networks: &[NetworkUuid], address: Address) -> bool {
        let mut owners =
            networks.iter().filter_map(|uuid| self.state.address_owner(*uuid, address));
        owners.any(|owner| Some(owner) != self.instance)
    }

    /// Returns the addresses that other instances have given up, but whose guests may still use.
    fn former_addresses(&self, network: &Network) -> BTreeMap<Address, InstanceName> {
        let networks = [vec![network.uuid], self.overlapping(network)].concat();
        let mut former = BTreeMap::new();
        for other in self.state.instances_with_former_addresses() {
            for (uuid, address) in &other.former_addresses {
                if networks.contains(uuid) && Some(other.uuid) != self.instance {
                    former.insert(*address, other.name.clone());
                }
            }
        }
        former
    }

    /// Returns an instance that has the address on the network's link, in whichever network.
    fn find_neighbor(&self, network: &Network, address: Address) -> Option<&Instance> {
        let link = self.defaults.connection(network.uuid)?;
        find_user_on_link(self.state, self.defaults.group?.uuid, link, address.0, self.instance)
    }

    pub(super) fn find_free_address(
        &self,
        network: &Network,
        subnet: Option<Subnet>,
        others: &[Nic],
    ) -> Result<IpAddr, Fault> {
        let subnet = subnet.ok_or_else(|| {
            wrong_input(format!(
                "network {} has no subnet for an address of this kind",
                network.name
            ))
        })?;
        // Nodes may have joined since the network was added.
        let cluster_addresses: BTreeSet<_> = self.state.cluster_addresses().collect();
        let former = self.former_addresses(network);
        let overlapping = self.overlapping(network);
        let is_free = |address: &Address| {
            self.state.address_owner(network.uuid, *address).is_none()
                && !cluster_addresses.contains(address)
                && !former.contains_key(address)
                && !has_address(others, network.uuid, *address)
                && !overlapping.iter().any(|other| has_address(others, *other, *address))
                && !self.is_taken_in(&overlapping, *address)
                && self.find_neighbor(network, *address).is_none()
        };
        let free = network.allocatable_addresses(subnet).addresses().find(is_free);
        free.map(|address| address.0).ok_or_else(|| {
            let text = format!("network {} has no free address in {subnet}", network.name);
            Fault::new(FaultCode::InsufficientResources, text)
        })
    }

    /// Checks that an interface can have `ip`, beside the `others` of its instance.
    pub(crate) fn check_in_network(
        &self,
        network: &Network,
        ip: Address,
        others: &[Nic],
    ) -> Result<(), Fault> {
        let name = &network.name;
        if !network.covers(ip) {
            return Err(wrong_input(format!("IP address {ip} is not in network {name}")));
        }
        let owner = self.state.address_owner(network.uuid, ip);
        let text = if let Some(owner) = owner.filter(|owner| Some(*owner) != self.instance) {
            let owner = self.state.name_of(owner.0).unwrap_or_else(|| "a new instance".into());
            format!("IP address {ip} of network {name} is in use by {owner}")
        } else if has_address(others, network.uuid, ip) {
            format!("another interface of the instance has IP address {ip}")
        } else if self.conflicts_check
            && let Some(other) = self.find_neighbor(network, ip)
        {
            format!(
                "instance {} has IP address {ip} on the same link; --no-conflicts-check takes it",
                other.name
            )
        } else if self.conflicts_check && self.is_taken_in(&self.overlapping(network), ip) {
            format!("IP address {ip} is in use on the same link; --no-conflicts-check takes it")
        } else if self.conflicts_check
            && let Some(user) = self.former_addresses(network).remove(&ip)
        {
            format!(
                "the guest of {user} may use IP address {ip} until its next start; \
                 --no-conflicts-check takes it"
            )
        } else if self.conflicts_check
            && self.state.cluster_addresses().any(|address| address == ip)
            && !network.external_addresses().contains(ip)
        {
            format!(
                "IP address {ip} belongs to a node or the master; --no-conflicts-check takes it"
            )
        } else if self.conflicts_check && network.external_addresses().contains(ip) {
            format!("IP address {ip} is reserved in network {name}; --no-conflicts-check takes it")
        } else {
            return Ok(());
        };
        Err(Fault::new(FaultCode::ResourceNotUnique, text))
    }
}

fn has_address(nics: &[Nic], network: NetworkUuid, address: Address) -> bool {
    let mut in_network = nics.iter().filter(|nic| nic.network == Some(network));
    in_network.any(|nic| nic.addresses().any(|ip| ip == address.0))
}
