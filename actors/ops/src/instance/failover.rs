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
use serde::{Deserialize, Serialize};

use crate::async_replica::failover::{self as replica, ReplicaFailover};
use crate::steps::allocator::check_iallocator;
use crate::steps::relocation::{FailoverPlan, MoveOpcode, Overrides, Wording};
use crate::steps::replica_checks::Consent;
use crate::steps::{guest, relocation, target_node};
use crate::{Hook, HookEnv, HookStates, LogicalUnit};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "InstanceFailoverPlan"))]
pub enum Plan {
    /// The disks are shared or mirrored.
    SameDisks(Box<FailoverPlan>),
    /// The instance goes to its asynchronous replica on this node.
    Replica(NodeName, replica::Plan),
}

impl Plan {
    fn target(&self) -> &NodeName {
        match self {
            Self::SameDisks(plan) => plan.target(),
            Self::Replica(node, _) => node,
        }
    }
}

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

fn check_with_target(
    op: &InstanceFailover,
    state: &ClusterState,
    facts: &Facts,
) -> Result<FailoverPlan, Fault> {
    let (instance, target) = relocation::find(op, state)?;
    let consistency = match (op.ignore_consistency, op.unattended) {
        (true, _) => Consent::Forced,
        (false, true) => Consent::Unattended,
        (false, false) => Consent::Operator,
    };
    let ignored = Overrides { consistency, policy: op.ignore_ipolicy };
    relocation::check(state, facts, instance, target, ignored)
}

impl LogicalUnit for InstanceFailover {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        check_iallocator(self.iallocator.as_ref(), &[&self.target_node])?;
        guest::check_timeout(self.shutdown_timeout.0)
    }

    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        match ReplicaFailover::find(self, state) {
            Some(failover) => failover.locks(stage),
            None => relocation::locks(self, stage, state),
        }
    }

    fn stops_guest(&self) -> Option<(&InstanceName, Millis)> {
        Some((&self.instance_name, self.shutdown_timeout.0))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        if let Some(failover) = ReplicaFailover::find(self, state) {
            return failover.facts();
        }
        if let Some(instance) = target_node::instance_needing_target(self, state) {
            return target_node::facts(self, state, instance);
        }
        let (instance, target) = relocation::find(self, state)?;
        relocation::facts(state, instance, target)
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        target_node::more_facts(self, state, facts)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        if let Some(failover) = ReplicaFailover::find(self, state) {
            return Ok(Plan::Replica(failover.as_move.target_node.clone(), failover.check(facts)?));
        }
        let plan = match target_node::instance_needing_target(self, state) {
            Some(instance) => {
                let (op, message) = target_node::select_target(self, state, instance, facts)?;
                check_with_target(&op, state, facts)?.with_selected_target(message)
            }
            None => check_with_target(self, state, facts)?,
        };
        Ok(Plan::SameDisks(Box::new(plan)))
    }

    /// Pre-hooks do not run on the source node, whose failure may be the reason for the failover.
    fn hook(&self, state: &ClusterState, plan: Option<&Plan>) -> Option<Hook> {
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

    fn hook_env(&self, states: &HookStates<'_>, plan: &Plan) -> HookEnv {
        relocation::hook_env(states, &self.with_target(plan.target().clone()))
            .set_flag("IGNORE_CONSISTENCY", self.ignore_consistency)
            .set("SHUTDOWN_TIMEOUT", self.shutdown_timeout.0.seconds())
            .set_flag("FAILOVER_CLEANUP", false)
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        match plan {
            Plan::SameDisks(plan) => {
                relocation::steps(plan, self.shutdown_timeout.0, relocation::kept_locks, done)
            }
            Plan::Replica(_, plan) => plan.steps(done),
        }
    }
}

#[cfg(test)]
mod tests;
