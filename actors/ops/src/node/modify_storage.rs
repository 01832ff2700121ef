//! OP_NODE_MODIFY_STORAGE: sets whether LVM may allocate new data on a physical volume.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::NodeModifyStorage;
use gantry_model::params::is_normalized_abs_path;
use gantry_model::rpc::calls::StorageModify;
use gantry_model::rpc::facts::Facts;
use gantry_model::storage_units::StorageKind;
use serde::{Deserialize, Serialize};

use super::listing::find_online;
use crate::{LogicalUnit, one_stage};

/// The only field that can be changed.
const ALLOCATABLE: &str = "allocatable";

/// The node that has the device.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    node: NodeUuid,
}

impl LogicalUnit for NodeModifyStorage {
    type Plan = Plan;
    const UPDATES_CONFIG: bool = false;

    fn check_arguments(&self) -> Result<(), Fault> {
        let refuse = |text: String| Err(Fault::new(FaultCode::WrongInput, text));
        if self.storage_type != StorageKind::LvmPv {
            return refuse(format!(
                "storage units of type '{}' cannot be modified, only those of type 'lvm-pv'",
                self.storage_type
            ));
        }
        if let Some(other) = self.changes.keys().find(|name| *name != ALLOCATABLE) {
            return refuse(format!("changes: {other} cannot be changed, only {ALLOCATABLE}"));
        }
        if self.changes.is_empty() {
            return refuse("changes: nothing to change".into());
        }
        if is_normalized_abs_path(&self.name) {
            Ok(())
        } else {
            refuse(format!("name: {:?} is not the path of a device", self.name))
        }
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let node = find_online(state, &self.node_name)?.uuid;
        Ok(one_stage([(LockName::node(node), LockMode::Exclusive)]))
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Plan, Fault> {
        Ok(Plan { node: find_online(state, &self.node_name)?.uuid })
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        let allocatable = self.changes.get(ALLOCATABLE).copied().unwrap_or(true);
        let call = StorageModify { name: self.name.clone(), allocatable };
        vec![Step::new(format!("change device {}", self.name), StepAction::call(plan.node, call))]
    }
}
