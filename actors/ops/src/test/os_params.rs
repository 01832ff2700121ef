//! OP_TEST_OS_PARAMS. Unlike Ganeti, Gantry never logs the parameter values.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::TestOsParams;
use gantry_model::rpc::facts::Facts;
use gantry_model::units::Millis;

use crate::{LogicalUnit, one_stage};

impl LogicalUnit for TestOsParams {
    /// The names of the parameters.
    type Plan = Vec<String>;

    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn check(&self, _state: &ClusterState, _facts: &Facts) -> Result<Vec<String>, Fault> {
        let names: Vec<String> = self.osparams_secret.names().map(str::to_owned).collect();
        if names.is_empty() {
            let text = "osparams_secret must have at least one parameter";
            return Err(Fault::new(FaultCode::WrongInput, text));
        }
        Ok(names)
    }

    fn steps(&self, names: &Vec<String>, _done: &[StepRecord]) -> Vec<Step> {
        let message = format!("Secret OS parameters: {}", names.join(", "));
        vec![
            Step::new("name the parameters", StepAction::Wait { duration: Millis(1) })
                .with_message(message),
        ]
    }
}
