//! OP_PCI_POOL_ADD: creates a pool of PCI devices.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::is_reserved_word;
use gantry_model::config::pci::PciPool;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::PciPoolAdd;
use gantry_model::rpc::facts::{FactQuery, Facts};

use super::devices::{Additions, lock_pools, store_step};
use crate::{LogicalUnit, wrong_input};

fn additions(op: &PciPoolAdd) -> Additions<'_> {
    Additions { devices: &op.devices, virtual_functions_of: &op.virtual_functions_of }
}

impl LogicalUnit for PciPoolAdd {
    type Plan = PciPool;

    fn check_arguments(&self) -> Result<(), Fault> {
        if is_reserved_word(self.name.as_str()) {
            return Err(wrong_input(format!("name: {} means no pool; choose another", self.name)));
        }
        Ok(())
    }

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(lock_pools())
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        additions(self).queries(state)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<PciPool, Fault> {
        if state.find_pci_pool(&self.name).is_ok() {
            let text = format!("name: pool {} already exists", self.name);
            return Err(Fault::new(FaultCode::AlreadyExists, text));
        }
        additions(self).add_to(state, facts, &self.name, None)
    }

    fn steps(&self, pool: &PciPool, _done: &[StepRecord]) -> Vec<Step> {
        vec![store_step("add", &self.name, Some(pool))]
    }
}
