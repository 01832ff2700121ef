//! OP_NETWORK_SET_FIREWALL: replaces the rule sets of a network, also for running guests.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Network;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::NetworkSetFirewall;
use gantry_model::rpc::facts::{FactQuery, Facts};

use crate::firewall::{check_assignment, locks, rollout};
use crate::{LogicalUnit, first_stage, last_stage};

impl LogicalUnit for NetworkSetFirewall {
    type Plan = Vec<Step>;

    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let network = state.find_network(&self.network_name)?.uuid;
        if stage == 0 {
            let rule_sets =
                self.rule_sets.iter().map(|name| (LockName::rule_set(name), LockMode::Shared));
            let rules = (LockName::network_rules(network), LockMode::Exclusive);
            return Ok(first_stage(rule_sets.chain([rules])));
        }
        let users = locks::for_users(state, |nic| nic.network == Some(network));
        Ok(last_stage(users.into_iter().chain([(LockName::network(network), LockMode::Exclusive)])))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let network = state.find_network(&self.network_name)?.uuid;
        Ok(rollout::queries(state, |nic| nic.network == Some(network)))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Vec<Step>, Fault> {
        let old = state.find_network(&self.network_name)?;
        check_assignment(state, "rule_sets", &self.rule_sets)?;
        let new = Network { rule_sets: self.rule_sets.clone(), ..old.as_ref().clone() };
        let delta = ConfigDelta::NetworkSet { expected: Some(old.serial), network: Box::new(new) };
        let name = format!("set the firewall of network {}", old.name);
        rollout::plan(state, facts, name, delta, |nic| nic.network == Some(old.uuid))
    }

    fn steps(&self, plan: &Self::Plan, _done: &[StepRecord]) -> Vec<Step> {
        plan.clone()
    }
}
