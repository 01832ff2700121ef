//! OP_FIREWALL_SET_PARAMS: changes a firewall rule set, also for running guests.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::FirewallSetParams;
use gantry_model::rpc::facts::{FactQuery, Facts};

use super::{locks, rollout};
use crate::{LogicalUnit, first_stage, last_stage, wrong_input};

impl LogicalUnit for FirewallSetParams {
    type Plan = Vec<Step>;

    /// Locks the set, then its networks, then its instances. Each stage keeps other jobs from
    /// adding to what the next one locks.
    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let name = &self.name;
        Ok(match stage {
            0 => first_stage([(LockName::rule_set(name), LockMode::Exclusive)]),
            1 => {
                let networks =
                    state.networks.values().filter(|network| network.rule_sets.contains(name));
                let networks = networks
                    .map(|network| (LockName::network_rules(network.uuid), LockMode::Exclusive));
                LockStage { last: false, ..last_stage(networks) }
            }
            _ => last_stage(locks::for_users(state, |nic| state.rule_sets_of(nic).contains(&name))),
        })
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        Ok(rollout::queries(state, |nic| state.rule_sets_of(nic).contains(&&self.name)))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Vec<Step>, Fault> {
        let name = &self.name;
        let old = state.find_rule_set(name)?;
        let mut rules = self.rules.as_deref().unwrap_or(old).to_vec();
        if let Some(rule) = self.remove_rules.iter().find(|rule| !rules.contains(rule)) {
            return Err(wrong_input(format!("remove_rules: rule set {name} has no rule {rule}")));
        }
        rules.retain(|rule| !self.remove_rules.contains(rule));
        rules.extend_from_slice(&self.add_rules);
        super::check_length(&rules)?;
        let delta = ConfigDelta::RuleSet { name: name.clone(), rules: Some(rules) };
        rollout::plan(state, facts, format!("modify rule set {name}"), delta, |nic| {
            state.rule_sets_of(nic).contains(&name)
        })
    }

    fn steps(&self, plan: &Self::Plan, _done: &[StepRecord]) -> Vec<Step> {
        plan.clone()
    }
}
