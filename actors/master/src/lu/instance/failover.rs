//! OP_INSTANCE_FAILOVER (rows O40, C63, I19, S87, S88).

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::InstanceFailover;
use gantry_model::rpc::facts::{FactQuery, Facts};
use gantry_model::steps::{Step, StepRecord};
use gantry_model::units::Millis;

use super::choosing;
use super::moving::{self, Failover, Ignored, Moves, Words};
use crate::lu::allocator::check_iallocator;
use crate::lu::replica_checks::Consent;
use crate::lu::{Hook, HookEnv, HookStates, LogicalUnit, guest};

impl Moves for InstanceFailover {
    const WORDS: Words = Words { what: "failovers", done: "failed over" };

    fn name(&self) -> &InstanceName {
        &self.instance_name
    }

    fn target_node(&self) -> Option<&NodeName> {
        self.target_node.as_ref()
    }

    fn iallocator(&self) -> Option<&String> {
        self.iallocator.as_ref()
    }

    fn to(&self, node: NodeName) -> Self {
        Self { target_node: Some(node), ..self.clone() }
    }
}

impl LogicalUnit for InstanceFailover {
    type Plan = Failover;

    fn arguments(&self) -> Result<(), Fault> {
        check_iallocator(self.iallocator.as_ref(), &[&self.target_node])?;
        guest::check_timeout(self.shutdown_timeout.0)
    }

    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        moving::locks(self, stage, state)
    }

    fn stops_guest(&self) -> Option<(&InstanceName, Millis)> {
        Some((&self.instance_name, self.shutdown_timeout.0))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        if let Some(instance) = choosing::open(self, state) {
            return choosing::facts(self, state, instance);
        }
        let (instance, target) = moving::find(self, state)?;
        moving::facts(state, instance, target)
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        choosing::more_facts(self, state, facts)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Failover, Fault> {
        if let Some(instance) = choosing::open(self, state) {
            let (op, says) = choosing::chosen(self, state, instance, facts)?;
            return Ok(op.check(state, facts)?.chosen(says));
        }
        let (instance, target) = moving::find(self, state)?;
        let consistency = match (self.ignore_consistency, self.unattended) {
            (true, _) => Consent::Forced,
            (false, true) => Consent::Unattended,
            (false, false) => Consent::Operator,
        };
        let ignored = Ignored { consistency, policy: self.ignore_ipolicy };
        moving::check(state, facts, instance, target, ignored)
    }

    /// Before it no scripts run where the instance is: that node may be the reason for all this.
    fn hook(&self, state: &ClusterState, plan: Option<&Failover>) -> Option<Hook> {
        let hook = match plan {
            Some(plan) => {
                let chosen = self.to(plan.target().clone());
                moving::hook("instance-failover", &chosen, state)?
            }
            None => moving::hook("instance-failover", self, state)?,
        };
        let source = state.instance_by_name(&self.instance_name)?.primary;
        let runs = |node: &NodeUuid| *node != source || state.master == Some(source);
        Some(Hook { pre: hook.pre.into_iter().filter(runs).collect(), ..hook })
    }

    fn hook_env(&self, states: &HookStates<'_>, plan: &Failover) -> HookEnv {
        moving::hook_env(states, &self.to(plan.target().clone()))
            .flag("IGNORE_CONSISTENCY", self.ignore_consistency)
            .set("SHUTDOWN_TIMEOUT", self.shutdown_timeout.0.seconds())
            .flag("FAILOVER_CLEANUP", false)
    }

    fn steps(&self, plan: &Failover, done: &[StepRecord]) -> Vec<Step> {
        moving::steps(plan, self.shutdown_timeout.0, done)
    }
}

#[cfg(test)]
mod tests;
