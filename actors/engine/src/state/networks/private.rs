//! What the state machine keeps true for private networks, and what nodes are told about them.
//!
//! Every node group is connected to every private network, and every node has an address in it. So
//! no operation on nodes or groups needs to know that private networks exist.

use std::collections::BTreeSet;
use std::sync::Arc;

use gantry_model::config::private_network::{PRIVATE_NETWORKS_MAX, PrivateNetwork};
use gantry_model::config::{Instance, Network};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, NetworkUuid};
use gantry_model::messages::{NetworkMember, NetworkSpec};
use gantry_model::units::Timestamp;

use crate::state::ClusterState;
use crate::state::find::refuse;

impl ClusterState {
    /// The private networks, each with its private part.
    pub fn private_networks(&self) -> impl Iterator<Item = (&Network, &PrivateNetwork)> {
        self.networks.values().filter_map(|network| Some((&**network, network.private.as_ref()?)))
    }

    /// What the nodes need to know about each private network.
    #[must_use]
    pub fn network_specs(&self) -> Vec<NetworkSpec> {
        let spec = |(network, private): (&Network, &PrivateNetwork)| {
            Some(NetworkSpec {
                uuid: network.uuid,
                name: network.name.clone(),
                vni: private.vni,
                domain: private.domain.clone(),
                subnet: network.subnet?,
                gateway: network.gateway?,
                subnet6: network.subnet6?,
                gateway6: network.gateway6?,
                options: network.options.clone(),
                node_addresses: private.node_addresses.clone(),
                members: self.network_members(network.uuid),
                forwards: private.forwards.clone(),
            })
        };
        self.private_networks().filter_map(spec).collect()
    }

    /// The instances that have an address in a network, oldest first.
    #[must_use]
    pub fn network_users(&self, network: NetworkUuid) -> Vec<&Instance> {
        let uuids: BTreeSet<_> = self.used_addresses(network).map(|(_, user)| user).collect();
        let users = uuids.iter().filter_map(|uuid| self.instances.get(uuid));
        let mut users: Vec<&Instance> = users.map(AsRef::as_ref).collect();
        users.sort_by_key(|instance| instance.ctime);
        users
    }

    fn network_members(&self, network: NetworkUuid) -> Vec<NetworkMember> {
        let mut members = Vec::new();
        for instance in self.network_users(network) {
            let nics = instance.nics.iter().filter(|nic| nic.network == Some(network));
            members.extend(nics.map(|nic| NetworkMember {
                instance: instance.uuid,
                name: instance.name.clone(),
                node: instance.primary,
                mac: nic.mac.to_string(),
                addresses: nic.addresses().collect(),
            }));
        }
        members
    }

    /// Checks that an instance is in the project that owns each of its networks.
    ///
    /// # Errors
    /// `WrongState`, which names the network and its project.
    pub fn check_network_owners(&self, instance: &Instance) -> Result<(), Fault> {
        for network in instance.nics.iter().filter_map(|nic| self.networks.get(&nic.network?)) {
            let owner = network.private.as_ref().and_then(|private| private.project.as_ref());
            if let Some(owner) = owner
                && instance.settings.project.as_ref() != Some(owner)
            {
                let text = format!(
                    "network {} is only for the instances of project {owner}; give `--project \
                     {owner}`, or use another network for {}",
                    network.name, instance.name
                );
                return refuse(FaultCode::WrongState, text);
            }
        }
        Ok(())
    }

    /// Restores the invariants after `deltas`, or refuses them. `before` is the state without them.
    pub(in crate::state) fn maintain_private_networks(
        &mut self,
        before: &Self,
        deltas: &[ConfigDelta],
        at: Timestamp,
    ) -> Result<(), Fault> {
        if self.private_networks().next().is_none() {
            return Ok(());
        }
        for delta in deltas {
            match delta {
                ConfigDelta::NetworkSet { network, .. } if network.private.is_some() => {
                    self.check_no_overlap(network)?;
                    self.check_uniqueness(network)?;
                    if !before.networks.contains_key(&network.uuid) {
                        self.allow_for_owner(network)?;
                    }
                    self.extend_private_networks(at)?;
                }
                ConfigDelta::NetworkSet { network, .. } => self.check_no_overlap(network)?,
                ConfigDelta::NodeAdd(_)
                | ConfigDelta::NodeRemove { .. }
                | ConfigDelta::GroupAdd(_)
                | ConfigDelta::NetworkConnect { .. } => self.extend_private_networks(at)?,
                ConfigDelta::Account(_) => self.check_project_allowances()?,
                ConfigDelta::InstanceAdd(instance) => self.follow_instance(instance.uuid, at)?,
                ConfigDelta::InstanceRemove { instance }
                | ConfigDelta::InstanceChange {
                    instance,
                    change: InstanceChange::Hardware(_) | InstanceChange::Settings(_),
                    ..
                } => self.follow_instance(*instance, at)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Every node routes a private subnet to its bridge, so no other network may have a part of it.
    fn check_no_overlap(&self, network: &Network) -> Result<(), Fault> {
        let others = self.networks.values().filter(|other| other.uuid != network.uuid);
        for other in others.filter(|other| other.private.is_some() || network.private.is_some()) {
            let pairs = [network.subnet.zip(other.subnet), network.subnet6.zip(other.subnet6)];
            let mut pairs = pairs.into_iter().flatten();
            if let Some((own, _)) = pairs.find(|(own, other)| own.overlaps(*other)) {
                let text = format!("subnet {own} overlaps network {}", other.name);
                return refuse(FaultCode::ResourceNotUnique, text);
            }
        }
        Ok(())
    }

    /// All private networks share each node's routing table, interface names and ports.
    fn check_uniqueness(&self, network: &Network) -> Result<(), Fault> {
        let Some(private) = &network.private else { return Ok(()) };
        if self.private_networks().count() > PRIVATE_NETWORKS_MAX {
            let text =
                format!("a cluster can have at most {PRIVATE_NETWORKS_MAX} private networks");
            return refuse(FaultCode::InsufficientResources, text);
        }
        let others = self.private_networks().filter(|(other, _)| other.uuid != network.uuid);
        for (other, other_private) in others {
            let mut ports = private.forwards.iter().map(|forward| forward.port);
            let text = if let Some(port) = ports
                .find(|port| other_private.forwards.iter().any(|forward| forward.port == *port))
            {
                format!("port {port} is already forwarded into network {}", other.name)
            } else if private.vni == other_private.vni {
                format!("network {} has the same VXLAN identifier; create it again", other.name)
            } else {
                continue;
            };
            return refuse(FaultCode::ResourceNotUnique, text);
        }
        Ok(())
    }

    fn allow_for_owner(&mut self, network: &Network) -> Result<(), Fault> {
        let owner = network.private.as_ref().and_then(|private| private.project.as_ref());
        let Some(owner) = owner else { return Ok(()) };
        let mut project = self.find_project(owner)?.clone();
        project.networks.insert(network.name.clone());
        self.accounts_mut().projects.insert(owner.clone(), project);
        Ok(())
    }

    /// Checks that each owner exists, and that no other project lists its network.
    fn check_project_allowances(&self) -> Result<(), Fault> {
        for (network, private) in self.private_networks() {
            let Some(owner) = &private.project else { continue };
            let name = &network.name;
            if self.find_project(owner).is_err() {
                let text = format!("project {owner} owns network {name}; remove the network first");
                return refuse(FaultCode::WrongState, text);
            }
            let mut projects = self.accounts.projects.iter();
            if projects.any(|(other, project)| other != owner && project.networks.contains(name)) {
                let text = format!("networks: {name} belongs to project {owner}");
                return refuse(FaultCode::WrongInput, text);
            }
        }
        Ok(())
    }

    /// Connects all groups to all private networks, and gives each node its address in them.
    fn extend_private_networks(&mut self, at: Timestamp) -> Result<(), Fault> {
        let uuids: Vec<_> = self.private_networks().map(|(network, _)| network.uuid).collect();
        for uuid in uuids {
            let mut network = Network::clone(&self.networks[&uuid]);
            let Some(connection) = network.private.as_ref().map(PrivateNetwork::connection) else {
                continue;
            };
            let unconnected =
                self.groups.values().filter(|group| group.networks.get(&uuid) != Some(&connection));
            for group in unconnected.map(|group| group.uuid).collect::<Vec<_>>() {
                self.connect_network(uuid, group, Some(&connection), at)?;
            }
            self.assign_node_addresses(&mut network)?;
            self.store_if_changed(network, at);
        }
        Ok(())
    }

    /// Nodes get the highest free addresses, which the pool of a new network leaves out.
    fn assign_node_addresses(&self, network: &mut Network) -> Result<(), Fault> {
        let taken = network.external_addresses();
        let (Some(subnet), Some(private)) = (network.subnet, &mut network.private) else {
            return Ok(());
        };
        private.node_addresses.retain(|node, _| self.nodes.contains_key(node));
        let range = subnet.range();
        let descending = std::iter::successors(Some(range.last()), |address| address.offset(-1));
        let mut free =
            descending.take_while(|address| *address > range.first()).filter(|address| {
                !taken.contains(*address) && self.address_owner(network.uuid, *address).is_none()
            });
        for node in self.nodes.values() {
            if private.node_addresses.contains_key(&node.uuid) {
                continue;
            }
            let Some(address) = free.next() else {
                let text = format!(
                    "network {} has no free address for node {}; release one of {subnet}",
                    network.name, node.name
                );
                return refuse(FaultCode::InsufficientResources, text);
            };
            private.node_addresses.insert(node.uuid, address);
        }
        Ok(())
    }

    /// Checks an instance that has changed, and ends the forwards into networks that it has left.
    fn follow_instance(&mut self, uuid: InstanceUuid, at: Timestamp) -> Result<(), Fault> {
        let instance = self.instances.get(&uuid).cloned();
        instance.iter().try_for_each(|instance| self.check_network_owners(instance))?;
        let nics = instance.as_ref().map_or(&[][..], |instance| &instance.nics);
        let left = self.private_networks().filter(|(network, private)| {
            private.forwards.iter().any(|forward| forward.instance == uuid)
                && nics.iter().all(|nic| nic.network != Some(network.uuid))
        });
        for mut network in left.map(|(network, _)| network.clone()).collect::<Vec<_>>() {
            if let Some(private) = &mut network.private {
                private.forwards.retain(|forward| forward.instance != uuid);
            }
            self.store_if_changed(network, at);
        }
        Ok(())
    }

    /// A new serial makes a job fail that would write the old content back.
    fn store_if_changed(&mut self, network: Network, at: Timestamp) {
        if self.networks.get(&network.uuid).is_some_and(|old| **old != network) {
            let network = Network { serial: network.serial.next(), mtime: at, ..network };
            self.networks.insert(network.uuid, Arc::new(network));
        }
    }
}
