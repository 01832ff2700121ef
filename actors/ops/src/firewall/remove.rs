//! OP_FIREWALL_REMOVE: removes a firewall rule set that nothing uses.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::FirewallRemove;
use gantry_model::rpc::facts::Facts;

use crate::{LogicalUnit, format_names, one_stage, wrong_state};

impl LogicalUnit for FirewallRemove {
    type Plan = ();

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([(LockName::rule_set(&self.name), LockMode::Exclusive)]))
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<(), Fault> {
        let info = super::describe(state, &self.name)?;
        let networks = info.networks.iter().map(|name| format!("network {name}"));
        let interfaces = info.interfaces.iter().map(|name| format!("interface {name}"));
        match format_names(networks.chain(interfaces)) {
            Some(users) => Err(wrong_state(format!("rule set {} is used by {users}", self.name))),
            None => Ok(()),
        }
    }

    fn steps(&self, _plan: &(), _done: &[StepRecord]) -> Vec<Step> {
        let remove = ConfigDelta::RuleSet { name: self.name.clone(), rules: None };
        vec![Step::new(format!("remove rule set {}", self.name), StepAction::change(remove))]
    }
}
