//! Networks: changes to them, and the allocation of their addresses.
//!
//! The address index guarantees that no two NICs in a network have the same address.

mod firewall;
mod private;

use std::sync::Arc;

use gantry_model::config::{Address, Network, NicParams, NodeGroup};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{GroupUuid, InstanceUuid, NetworkUuid, Serial};
use gantry_model::names::NetworkName;
use gantry_model::units::Timestamp;

use super::find::refuse;
use super::{ClusterState, does_not_exist_fault, not_known_fault};

impl ClusterState {
    /// Finds a network by UUID or by name.
    ///
    /// # Errors
    /// `UnknownEntity` if there is no such network.
    pub fn find_network(&self, name: &NetworkName) -> Result<&Arc<Network>, Fault> {
        let by_uuid = |uuid: NetworkUuid| self.networks.get(&uuid);
        let by_name = || self.networks.values().find(|network| network.name == *name);
        let found = name.as_str().parse().ok().and_then(by_uuid).or_else(by_name);
        found.ok_or_else(|| not_known_fault("Network", name.as_str()))
    }

    /// The addresses of the nodes, and the master IP.
    pub fn cluster_addresses(&self) -> impl Iterator<Item = Address> {
        let node_ips = self.nodes.values().flat_map(|node| {
            [node.host().trim_matches(['[', ']']).parse().ok(), node.own_secondary_ip()]
        });
        let master_ip = self.cluster.as_ref().and_then(|cluster| cluster.settings.master_ip);
        node_ips.chain([master_ip]).flatten().map(Address)
    }

    /// The groups that are connected to a network.
    pub fn groups_connected_to(
        &self,
        network: NetworkUuid,
    ) -> impl Iterator<Item = &Arc<NodeGroup>> {
        self.groups.values().filter(move |group| group.networks.contains_key(&network))
    }

    /// The addresses of a network that instances use or are about to get, lowest first.
    pub fn used_addresses(
        &self,
        network: NetworkUuid,
    ) -> impl Iterator<Item = (Address, InstanceUuid)> {
        let used = self.addresses.get(&network).into_iter().flatten();
        used.map(|(address, instance)| (*address, *instance))
    }

    /// The instance that uses an address of a network, or is about to get it.
    #[must_use]
    pub fn address_owner(&self, network: NetworkUuid, address: Address) -> Option<InstanceUuid> {
        self.addresses.get(&network)?.get(&address).copied()
    }

    pub(super) fn set_network(
        &mut self,
        expected: Option<Serial>,
        network: &Network,
        at: Timestamp,
    ) -> Result<(), Fault> {
        let name = &network.name;
        if self.networks.values().any(|other| other.name == *name && other.uuid != network.uuid) {
            return refuse(FaultCode::AlreadyExists, format!("network {name} already exists"));
        }
        if self.networks.get(&network.uuid).map(|current| current.serial) != expected {
            let text = format!("network {name} has changed meanwhile, retry the operation");
            return Err(Fault::new(FaultCode::WrongState, text).into_retryable());
        }
        let serial = expected.unwrap_or_default().next();
        self.networks
            .insert(network.uuid, Arc::new(Network { serial, mtime: at, ..network.clone() }));
        Ok(())
    }

    pub(super) fn connect_network(
        &mut self,
        network: NetworkUuid,
        group: GroupUuid,
        params: Option<&NicParams>,
        at: Timestamp,
    ) -> Result<(), Fault> {
        self.networks.get(&network).ok_or_else(|| unknown_network(network))?;
        self.change_group(group, at, |group| {
            group.networks.remove(&network);
            group.networks.extend(params.map(|params| (network, params.clone())));
        })
    }

    pub(super) fn remove_network(&mut self, uuid: NetworkUuid, at: Timestamp) -> Result<(), Fault> {
        self.keep_rules_of_network(uuid)?;
        if self.networks.get(&uuid).is_some_and(|network| network.private.is_some()) {
            let groups: Vec<_> = self.groups_connected_to(uuid).map(|group| group.uuid).collect();
            for group in groups {
                self.connect_network(uuid, group, None, at)?;
            }
        }
        let network = self.networks.remove(&uuid).ok_or_else(|| unknown_network(uuid))?;
        if self.groups_connected_to(uuid).next().is_some() || self.addresses.contains_key(&uuid) {
            return refuse(FaultCode::WrongState, format!("network {} is in use", network.name));
        }
        Ok(())
    }

    /// Reserves addresses for an instance. Addresses that it already owns are not a conflict.
    pub(super) fn reserve_addresses(
        &mut self,
        instance: InstanceUuid,
        addresses: impl Iterator<Item = (NetworkUuid, Address)>,
    ) -> Result<(), Fault> {
        for (uuid, address) in addresses {
            let location = match self.networks.get(&uuid) {
                Some(network) => format!("in network {}", network.name),
                None if uuid == NO_NETWORK => "by an import".to_owned(),
                None => return Err(unknown_network(uuid)),
            };
            // A node may have joined, and got this address, since the job chose it.
            let private = self.networks.get(&uuid).and_then(|network| network.private.as_ref());
            if private
                .is_some_and(|private| private.node_addresses.values().any(|own| *own == address))
            {
                let text = format!("IP address {address} belongs to a node {location}");
                return refuse(FaultCode::ResourceNotUnique, text);
            }
            let owner = self.addresses.entry(uuid).or_default().insert(address, instance);
            if owner.is_some_and(|owner| owner != instance) {
                let text = format!("IP address {address} is in use {location}");
                return refuse(FaultCode::ResourceNotUnique, text);
            }
        }
        Ok(())
    }

    pub(super) fn release_addresses(
        &mut self,
        instance: InstanceUuid,
        addresses: impl Iterator<Item = (NetworkUuid, Address)>,
    ) {
        for (network, address) in addresses {
            let Some(used) = self.addresses.get_mut(&network) else { continue };
            if used.get(&address) == Some(&instance) {
                used.remove(&address);
            }
            if used.is_empty() {
                self.addresses.remove(&network);
            }
        }
    }
}

/// The pseudo-network in which an import reserves addresses that belong to no real network, until
/// its instance exists.
pub const NO_NETWORK: NetworkUuid = NetworkUuid(uuid::Uuid::nil());

fn unknown_network(uuid: NetworkUuid) -> Fault {
    does_not_exist_fault("network", &uuid.to_string())
}
