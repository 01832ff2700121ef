//! The pools of PCI devices, and how many of their devices instances need.

use std::sync::Arc;

use gantry_model::config::pci::{NODE_DEVICES_MAX, POOLS_MAX, PciDemand, PciDevice, PciPool};
use gantry_model::config::{AdminState, Instance};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::names::PciPoolName;

use crate::state::ClusterState;
use crate::state::find::refuse;

impl ClusterState {
    /// Finds a pool.
    ///
    /// # Errors
    /// `UnknownEntity` if there is none with this name.
    pub fn find_pci_pool(&self, name: &PciPoolName) -> Result<&PciPool, Fault> {
        self.cluster.as_ref().and_then(|cluster| cluster.pci_pools.get(name)).ok_or_else(|| {
            let text = format!("pool {name} does not exist; `gantry pci list` shows the pools");
            Fault::new(FaultCode::UnknownEntity, text)
        })
    }

    /// The devices of a node that are in a pool, each with its pool.
    pub fn pci_devices_on(
        &self,
        node: NodeUuid,
    ) -> impl Iterator<Item = (&PciPoolName, &PciDevice)> {
        let pools = self.cluster.iter().flat_map(|cluster| &cluster.pci_pools);
        pools.flat_map(move |(name, pool)| {
            pool.devices_on(node).iter().map(move |device| (name, device))
        })
    }

    /// The devices that an instance needs on its primary node.
    #[must_use]
    pub fn pci_demand(&self, instance: &Instance) -> PciDemand {
        let defaults = self.defaults_on(instance.primary);
        defaults.map(|defaults| defaults.pci_demand(instance)).unwrap_or_default()
    }

    /// The instances that are marked as running on `node` with devices of `pool`, each with their
    /// number. A stopped instance holds none.
    pub fn pci_users<'a>(
        &'a self,
        pool: &'a PciPoolName,
        node: NodeUuid,
    ) -> impl Iterator<Item = (&'a Instance, usize)> {
        let instances = self.instances.values().map(AsRef::as_ref);
        instances
            .filter(move |one: &&Instance| one.primary == node && one.admin_state == AdminState::Up)
            .filter_map(move |instance| Some((instance, *self.pci_demand(instance).get(pool)?)))
    }

    /// How many devices of `pool` the instances on `node` hold, apart from `except`.
    #[must_use]
    pub fn count_used_pci_devices(
        &self,
        pool: &PciPoolName,
        node: NodeUuid,
        except: Option<InstanceUuid>,
    ) -> usize {
        let others = self.pci_users(pool, node).filter(|(user, _)| Some(user.uuid) != except);
        others.map(|(_, n_devices)| n_devices).sum()
    }

    pub(in crate::state) fn set_pci_pool(
        &mut self,
        name: &PciPoolName,
        pool: Option<&PciPool>,
    ) -> Result<(), Fault> {
        for (node, devices) in pool.iter().flat_map(|pool| &pool.nodes) {
            self.check_pci_devices(name, *node, devices)?;
        }
        let Some(cluster) = &mut self.cluster else {
            return refuse(FaultCode::WrongState, "there is no cluster");
        };
        let pools = &mut Arc::make_mut(cluster).pci_pools;
        pools.remove(name);
        pools.extend(pool.map(|pool| (name.clone(), pool.clone())));
        if pools.len() > POOLS_MAX {
            let text = format!("a cluster can have at most {POOLS_MAX} pools of PCI devices");
            return refuse(FaultCode::InsufficientResources, text);
        }
        Ok(())
    }

    /// Checks that `pool` may have these devices on a node.
    ///
    /// # Errors
    /// If the node does not exist, there are too many devices, or another pool has one of them.
    pub fn check_pci_devices(
        &self,
        pool: &PciPoolName,
        node: NodeUuid,
        devices: &[PciDevice],
    ) -> Result<(), Fault> {
        let Some(node) = self.nodes.get(&node) else {
            return refuse(FaultCode::UnknownEntity, format!("node {node} does not exist"));
        };
        if devices.len() > NODE_DEVICES_MAX {
            let text = format!("a pool can have at most {NODE_DEVICES_MAX} devices on one node");
            return refuse(FaultCode::InsufficientResources, text);
        }
        for (other, taken) in self.pci_devices_on(node.uuid).filter(|(other, _)| *other != pool) {
            if devices.iter().any(|device| device.overlaps(taken)) {
                let text = format!("{taken} of node {} is already in pool {other}", node.name);
                return refuse(FaultCode::AlreadyExists, text);
            }
        }
        Ok(())
    }

    pub(in crate::state) fn forget_pci_devices(&mut self, node: NodeUuid) {
        let clusters = self.cluster.iter_mut();
        for pool in clusters.flat_map(|cluster| Arc::make_mut(cluster).pci_pools.values_mut()) {
            pool.nodes.remove(&node);
        }
    }
}
