//! OP_PCI_POOL_SET_PARAMS: adds devices to a pool, and removes them.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::pci::{NodeDevice, PciPool};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::names::{PciPoolName, join_names};
use gantry_model::opcodes::PciPoolSetParams;
use gantry_model::rpc::facts::{FactQuery, Facts};

use super::devices::{Additions, check_removed_are_free, lock_pools, query_functions, store_step};
use crate::{LogicalUnit, node, wrong_input, wrong_state};

fn additions(op: &PciPoolSetParams) -> Additions<'_> {
    Additions { devices: &op.add_devices, virtual_functions_of: &op.add_virtual_functions_of }
}

impl LogicalUnit for PciPoolSetParams {
    type Plan = PciPool;

    fn check_arguments(&self) -> Result<(), Fault> {
        if self.remove_devices.is_empty() && additions(self).is_empty() {
            return Err(wrong_input("No changes submitted"));
        }
        Ok(())
    }

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(lock_pools())
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let mut queries = additions(self).queries(state)?;
        for named in &self.remove_devices {
            let uuid = node::find(state, &named.node)?.uuid;
            if queries.iter().all(|(asked, _)| *asked != uuid) {
                queries.extend(query_functions(state, [uuid]));
            }
        }
        Ok(queries)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<PciPool, Fault> {
        let name = &self.name;
        let old = state.find_pci_pool(name)?;
        let mut new = old.clone();
        for NodeDevice { node, address } in &self.remove_devices {
            let uuid = node::find(state, node)?.uuid;
            if !old.devices_on(uuid).iter().any(|device| device.has_function(*address)) {
                return Err(wrong_input(format!("{address} of node {node} is not in pool {name}")));
            }
            new.nodes.entry(uuid).or_default().retain(|device| !device.has_function(*address));
        }
        new.nodes.retain(|_, devices| !devices.is_empty());
        let new = additions(self).add_to(state, facts, name, Some(new))?;
        check_guests_keep_devices(state, name, old, &new)?;
        check_removed_are_free(state, facts, old, Some(&new))?;
        Ok(new)
    }

    fn steps(&self, pool: &PciPool, _done: &[StepRecord]) -> Vec<Step> {
        vec![store_step("change", &self.name, Some(pool))]
    }
}

/// An instance that should run must be able to restart on its node.
fn check_guests_keep_devices(
    state: &ClusterState,
    name: &PciPoolName,
    old: &PciPool,
    new: &PciPool,
) -> Result<(), Fault> {
    for (&node, devices) in &old.nodes {
        let n_left = new.devices_on(node).len();
        if n_left < devices.len() && n_left < state.count_used_pci_devices(name, node, None) {
            return Err(wrong_state(format!(
                "node {} would have too few devices in pool {name}; first stop or move one of \
                 these instances: {}",
                state.name_of_node(node),
                join_names(state.pci_users(name, node).map(|(user, _)| &user.name))
            )));
        }
    }
    Ok(())
}
