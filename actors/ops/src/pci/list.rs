//! OP_PCI_POOL_QUERY: lists the pools of PCI devices and what uses them.

use gantry_engine::state::ClusterState;
use gantry_model::config::pci::{PciPoolInfo, PoolOnNode};
use gantry_model::errors::Fault;
use gantry_model::names::PciPoolName;
use gantry_model::opcodes::PciPoolQuery;
use gantry_model::rpc::facts::Facts;

use crate::read_only::ReadOnlyOpcode;
use crate::steps::guest;

impl ReadOnlyOpcode for PciPoolQuery {
    fn compute(&self, state: &ClusterState, _facts: &Facts) -> Result<Self::Output, Fault> {
        let mut names = self.names.clone();
        if names.is_empty() {
            names.extend(guest::cluster(state)?.pci_pools.keys().cloned());
        }
        names.iter().map(|name| describe(state, name)).collect()
    }
}

pub(super) fn describe(state: &ClusterState, name: &PciPoolName) -> Result<PciPoolInfo, Fault> {
    let pool = state.find_pci_pool(name)?;
    let nodes = pool.nodes.iter().filter_map(|(node, devices)| {
        Some(PoolOnNode {
            node: state.nodes.get(node)?.name.clone(),
            devices: devices.clone(),
            n_used: state.count_used_pci_devices(name, *node, None),
        })
    });
    let mut nodes: Vec<PoolOnNode> = nodes.collect();
    nodes.sort_by(|a, b| a.node.cmp(&b.node));
    let live = state.instances.values().filter(|instance| instance.deleted.is_none());
    let users = live.filter(|instance| state.pci_demand(instance).contains_key(name));
    let mut instances = Vec::from_iter(users.map(|instance| instance.name.clone()));
    instances.sort();
    Ok(PciPoolInfo { name: name.clone(), kind: pool.kind, nodes, instances })
}
