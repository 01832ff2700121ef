//! OP_INSTANCE_FAILOVER: stops an instance and starts it on another node.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::InstanceFailover;
use gantry_model::rpc::facts::{FactQuery, Facts};
use gantry_model::units::Millis;

use crate::steps::allocator::check_iallocator;
use crate::steps::relocation::{FailoverPlan, MoveOpcode, Overrides, Wording};
use crate::steps::replica_checks::Consent;
use crate::steps::{guest, relocation, target_node};
use crate::{Hook, HookEnv, HookStates, LogicalUnit};

impl MoveOpcode for InstanceFailover {
    const WORDING: Wording = Wording { noun: "failovers", participle: "failed over" };

    fn instance_name(&self) -> &InstanceName {
        &self.instance_name
    }

    fn target_node(&self) -> Option<&NodeName> {
        self.target_node.as_ref()
    }

    fn iallocator(&self) -> Option<&String> {
        self.iallocator.as_ref()
    }

    fn with_target(&self, node: NodeName) -> Self {
        Self { target_node: Some(node), ..self.clone() }
    }
}

impl LogicalUnit for InstanceFailover {
    type Plan = FailoverPlan;

    fn check_arguments(&self) -> Result<(), Fault> {
        check_iallocator(self.iallocator.as_ref(), &[&self.target_node])?;
        guest::check_timeout(self.shutdown_timeout.0)
    }

    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        relocation::locks(self, stage, state)
    }

    fn stops_guest(&self) -> Option<(&InstanceName, Millis)> {
        Some((&self.instance_name, self.shutdown_timeout.0))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        if let Some(instance) = target_node::instance_needing_target(self, state) {
            return target_node::facts(self, state, instance);
        }
        let (instance, target) = relocation::find(self, state)?;
        relocation::facts(state, instance, target)
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        target_node::more_facts(self, state, facts)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<FailoverPlan, Fault> {
        if let Some(instance) = target_node::instance_needing_target(self, state) {
            let (op, message) = target_node::select_target(self, state, instance, facts)?;
            return Ok(op.check(state, facts)?.with_selected_target(message));
        }
        let (instance, target) = relocation::find(self, state)?;
        let consistency = match (self.ignore_consistency, self.unattended) {
            (true, _) => Consent::Forced,
            (false, true) => Consent::Unattended,
            (false, false) => Consent::Operator,
        };
        let ignored = Overrides { consistency, policy: self.ignore_ipolicy };
        relocation::check(state, facts, instance, target, ignored)
    }

    /// Pre-hooks do not run on the source node, whose failure may be the reason for the failover.
    fn hook(&self, state: &ClusterState, plan: Option<&FailoverPlan>) -> Option<Hook> {
        let hook = match plan {
            Some(plan) => {
                let resolved_op = self.with_target(plan.target().clone());
                relocation::hook("instance-failover", &resolved_op, state)?
            }
            None => relocation::hook("instance-failover", self, state)?,
        };
        let source = state.instance_by_name(&self.instance_name)?.primary;
        let runs_pre_hook = |node: &NodeUuid| *node != source || state.master == Some(source);
        Some(Hook { pre: hook.pre.into_iter().filter(runs_pre_hook).collect(), ..hook })
    }

    fn hook_env(&self, states: &HookStates<'_>, plan: &FailoverPlan) -> HookEnv {
        relocation::hook_env(states, &self.with_target(plan.target().clone()))
            .set_flag("IGNORE_CONSISTENCY", self.ignore_consistency)
            .set("SHUTDOWN_TIMEOUT", self.shutdown_timeout.0.seconds())
            .set_flag("FAILOVER_CLEANUP", false)
    }

    fn steps(&self, plan: &FailoverPlan, done: &[StepRecord]) -> Vec<Step> {
        relocation::steps(plan, self.shutdown_timeout.0, relocation::kept_locks, done)
    }
}

#[cfg(test)]
mod tests;
