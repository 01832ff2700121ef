//! OP_PCI_POOL_REMOVE: removes a pool of PCI devices that nothing uses.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::NicParams;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::PciPoolRemove;
use gantry_model::rpc::facts::{FactQuery, Facts};

use super::devices::{check_removed_are_free, lock_pools, query_functions, store_step};
use crate::steps::guest;
use crate::{LogicalUnit, format_names, wrong_state};

impl LogicalUnit for PciPoolRemove {
    type Plan = ();

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(lock_pools())
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        Ok(query_functions(state, state.find_pci_pool(&self.name)?.nodes.keys().copied()))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<(), Fault> {
        let instances = super::list::describe(state, &self.name)?.instances;
        let mut users = Vec::from_iter(instances.iter().map(|name| format!("instance {name}")));
        let names_pool = |params: &NicParams| params.pci_pool().as_ref() == Some(&self.name);
        for group in state.groups.values().filter(|group| group.networks.values().any(names_pool)) {
            users.push(format!("a network of group {}", group.name));
        }
        if names_pool(&guest::cluster(state)?.nicparams) {
            users.push("the cluster's default for interfaces".to_owned());
        }
        match format_names(users) {
            Some(users) => Err(wrong_state(format!("pool {} is used by {users}", self.name))),
            None => check_removed_are_free(state, facts, state.find_pci_pool(&self.name)?, None),
        }
    }

    fn steps(&self, _plan: &(), _done: &[StepRecord]) -> Vec<Step> {
        vec![store_step("remove", &self.name, None)]
    }
}
