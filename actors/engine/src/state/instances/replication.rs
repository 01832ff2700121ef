//! Replicated disks: their ports, and the addresses and parameters of their replication links.
//!
//! A node derives a complete [`Volume`](gantry_model::config::Volume) from the instance alone. A
//! disk's link therefore holds copies of node, group and cluster settings. Applying an entry
//! refreshes these copies, like an index.

use std::collections::BTreeSet;
use std::sync::Arc;

use gantry_model::config::Instance;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, NodeUuid};

use crate::state::ClusterState;

impl ClusterState {
    /// Copies the current addresses and parameters into the links of an instance's disks.
    pub fn refresh_links(&self, instance: &mut Instance) {
        let address = |node: Option<NodeUuid>| {
            let Some(node) = node.and_then(|uuid| self.nodes.get(&uuid)) else {
                return String::new();
            };
            node.own_secondary_ip().map_or_else(|| node.host().to_owned(), |ip| ip.to_string())
        };
        let Some(defaults) = self.defaults_on(instance.primary) else { return };
        for link in instance.disks.iter_mut().filter_map(|disk| disk.location.link_mut()) {
            link.addresses = [Some(instance.primary), instance.secondary].map(address);
            link.first = match (link.first, instance.secondary) {
                (Some((first, _)), Some(other)) if first != instance.primary => {
                    Some((other, false))
                }
                _ => Some((instance.primary, true)),
            };
            if let Some(secondary) = instance.secondary {
                link.set_nodes([instance.primary, secondary]);
            }
            link.parameters = defaults.disk_overrides().drbd();
            link.usermode_helper.clone_from(&defaults.cluster.settings.drbd_helper);
        }
    }

    /// Refreshes the links that a change may have made stale, without changing serial numbers. This
    /// also corrects an outdated link that a job writes back.
    pub(in crate::state) fn refresh_links_after(&mut self, delta: &ConfigDelta) {
        let affected: Vec<&Arc<Instance>> = match delta {
            ConfigDelta::InstanceAdd(new) => Vec::from_iter(self.instances.get(&new.uuid)),
            ConfigDelta::InstanceChange { instance, .. } => {
                Vec::from_iter(self.instances.get(instance))
            }
            ConfigDelta::NodeChange { .. }
            | ConfigDelta::NodeAssign { .. }
            | ConfigDelta::GroupSet { .. }
            | ConfigDelta::ClusterSet { .. } => {
                self.instances.values().filter(|instance| instance.secondary.is_some()).collect()
            }
            _ => return,
        };
        let has_link = |instance: &&Arc<Instance>| {
            instance.disks.iter().any(|disk| disk.location.link().is_some())
        };
        let refreshed = |old: &Arc<Instance>| {
            let mut new = Instance::clone(old);
            self.refresh_links(&mut new);
            (new != **old).then(|| (new.uuid, Arc::new(new)))
        };
        let changed: Vec<_> = affected.into_iter().filter(has_link).filter_map(refreshed).collect();
        self.instances.extend(changed);
    }

    /// The ports that no new link may get although they are not reserved, because the minor that
    /// comes with them belongs to a link in Ganeti's style.
    pub fn ports_of_ganeti_minors(&self) -> BTreeSet<u16> {
        let attached = self.instances.values().flat_map(|instance| &instance.disks);
        let disks = attached.chain(self.detached.values().map(|detached| &detached.disk));
        let links = disks.filter_map(|disk| disk.location.link());
        links.filter(|link| link.is_ganeti_style()).flat_map(|link| link.minor_ports()).collect()
    }

    /// Reserves ports for an instance. Ports that it already owns are not a conflict. Two
    /// concurrent jobs may choose the same port; the second one gets a retryable fault.
    pub(in crate::state) fn reserve_ports(
        &mut self,
        instance: InstanceUuid,
        ports: impl Iterator<Item = u16>,
    ) -> Result<(), Fault> {
        for port in ports {
            if self.network_ports.insert(port, instance).is_some_and(|owner| owner != instance) {
                let text = format!("network port {port} has just been given to another instance");
                return Err(Fault::new(FaultCode::ResourceNotUnique, text).into_retryable());
            }
        }
        Ok(())
    }

    pub(in crate::state) fn release_ports(
        &mut self,
        instance: InstanceUuid,
        ports: impl Iterator<Item = u16>,
    ) {
        for port in ports {
            if self.network_ports.get(&port) == Some(&instance) {
                self.network_ports.remove(&port);
            }
        }
    }
}
