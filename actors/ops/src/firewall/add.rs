//! OP_FIREWALL_ADD: creates a firewall rule set.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::firewall::NO_RULE_SETS;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::FirewallAdd;
use gantry_model::rpc::facts::Facts;

use crate::{LogicalUnit, one_stage, wrong_input};

impl LogicalUnit for FirewallAdd {
    type Plan = ();

    fn check_arguments(&self) -> Result<(), Fault> {
        if self.name.as_str() == NO_RULE_SETS {
            return Err(wrong_input("name: none means no rule set; choose another name"));
        }
        super::check_length(&self.rules)
    }

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([(LockName::rule_set(&self.name), LockMode::Exclusive)]))
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<(), Fault> {
        if state.find_rule_set(&self.name).is_ok() {
            let text = format!("name: rule set {} already exists", self.name);
            return Err(Fault::new(FaultCode::AlreadyExists, text));
        }
        Ok(())
    }

    fn steps(&self, _plan: &(), _done: &[StepRecord]) -> Vec<Step> {
        let add = ConfigDelta::RuleSet { name: self.name.clone(), rules: Some(self.rules.clone()) };
        vec![Step::new(format!("add rule set {}", self.name), StepAction::change(add))]
    }
}
